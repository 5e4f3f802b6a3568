@servers 8.4 mariadb-11
SET sql_mode = '';
CREATE TABLE t (id INT PRIMARY KEY, c ENUM('a', 'b', 'c'));
INSERT INTO t VALUES (1, 'a'), (2, 'b'), (3, 'c');
@submit
@sync
ALTER TABLE t MODIFY c ENUM('c', 'a', 'x');
