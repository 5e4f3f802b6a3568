@servers 8.4 mariadb-11
SET sql_mode = '';
CREATE TABLE t (id INT PRIMARY KEY, c VARCHAR(9));
INSERT INTO t VALUES (1, '1e3'), (2, '1.5'), (3, '12abc'), (4, '');
@submit
@sync
ALTER TABLE t MODIFY c INT;
