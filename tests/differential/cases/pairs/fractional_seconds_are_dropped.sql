@servers 8.4 mariadb-11
@servers mariadb-11 8.4
CREATE TABLE t (id INT PRIMARY KEY, c DATETIME(1));
INSERT INTO t VALUES (1, '2025-12-31 23:59:59.7'), (2, '2025-01-01 00:00:00.2');
@submit
@sync
ALTER TABLE t MODIFY c DATETIME;
