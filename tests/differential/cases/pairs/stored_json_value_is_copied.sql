@servers 8.4 mariadb-11
@servers mariadb-11 8.4
@option may-refuse
CREATE TABLE t (id INT PRIMARY KEY, j JSON, b VARCHAR(9) AS (JSON_VALUE(j, '$.b')) STORED);
INSERT INTO t (id, j) VALUES (1, '{"b": true}');
@submit
@sync
INSERT INTO t (id, j) VALUES (2, '{"b": false}');
