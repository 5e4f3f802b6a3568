@servers mariadb-11 8.4
@servers mariadb-11 mariadb-11
CREATE TABLE t (id INT PRIMARY KEY, a INT);
INSERT INTO t VALUES (1, 1), (2, 2), (3, 3);
@submit
@sync
ALTER TABLE t ADD u UUID DEFAULT UUID();
INSERT INTO t (id) VALUES (9);
