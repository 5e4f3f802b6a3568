@servers 8.4 mariadb-11
SET sql_mode = '';
CREATE TABLE t (id INT PRIMARY KEY, c DATETIME(1));
INSERT INTO t VALUES (1, '2025-12-31 23:59:59.7');
@submit
@sync
ALTER TABLE t MODIFY c DATE;
