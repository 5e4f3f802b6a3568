@servers 8.4 mariadb-11
@servers mariadb-11 8.4
-- JSON_VALUE returns `1` on MariaDB and `true` on MySQL.
CREATE TABLE t (id INT PRIMARY KEY, j JSON);
INSERT INTO t VALUES (1, '{"b": true}'), (2, '{"b": 1.50}');
@submit
@sync
ALTER TABLE t ADD b VARCHAR(9) AS (JSON_VALUE(j, '$.b')) STORED;
INSERT INTO t (id, j) VALUES (3, '{"b": false}');
