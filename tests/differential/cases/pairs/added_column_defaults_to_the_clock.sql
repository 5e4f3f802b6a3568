@servers 5.7 8.4
@servers 8.4 mariadb-11
CREATE TABLE t (id INT PRIMARY KEY, a INT);
INSERT INTO t VALUES (1, 1), (2, 2), (3, 3);
@submit
@sync
ALTER TABLE t ADD at DATETIME(6) DEFAULT NOW(6);
INSERT INTO t (id) VALUES (9);
