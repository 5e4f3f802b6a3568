@servers 5.7 8.4
CREATE TABLE t (id INT PRIMARY KEY, a INT);
INSERT INTO t VALUES (1, 1), (2, 2), (3, 3);
@submit
@sync
ALTER TABLE t ADD b INT DEFAULT 1 CHECK (b < 0), ADD CHECK (a < 0);
INSERT INTO t (id) VALUES (9);
