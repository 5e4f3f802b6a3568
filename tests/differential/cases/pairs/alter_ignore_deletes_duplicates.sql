@servers mariadb-11 8.4
@servers mariadb-11 mariadb-11
CREATE TABLE t (id INT PRIMARY KEY, a INT);
INSERT INTO t VALUES (1, 1), (2, 2), (3, 3);
@submit
@sync
UPDATE t SET a = 1;
ALTER IGNORE TABLE t ADD UNIQUE (a);
INSERT INTO t (id) VALUES (9);
