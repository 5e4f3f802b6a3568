@servers mariadb-11 8.4
CREATE TABLE t (id INT PRIMARY KEY, a INT);
INSERT INTO t VALUES (1, 1), (2, 2), (3, 3);
@submit
@sync
ALTER TABLE t ADD b INT CHECK (b > 0);
ALTER TABLE t MODIFY b INT;
INSERT INTO t VALUES (4, 4, -1);
