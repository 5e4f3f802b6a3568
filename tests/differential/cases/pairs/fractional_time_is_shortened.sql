@servers mariadb-11 8.4
CREATE TABLE t (id INT PRIMARY KEY, c TIME(3));
INSERT INTO t VALUES (1, '23:59:59.999'), (2, '-00:00:00.55');
@submit
@sync
ALTER TABLE t MODIFY c TIME(1);
