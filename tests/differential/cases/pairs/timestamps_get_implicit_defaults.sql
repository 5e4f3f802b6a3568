@servers 5.7 8.4
CREATE TABLE t (id INT PRIMARY KEY, a INT);
INSERT INTO t VALUES (1, 1), (2, 2), (3, 3);
@submit
@sync
ALTER TABLE t ADD first_at TIMESTAMP, ADD second_at TIMESTAMP;
INSERT INTO t (id) VALUES (9);
