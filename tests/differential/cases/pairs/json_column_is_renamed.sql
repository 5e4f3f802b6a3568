@servers mariadb-10.11 8.4
@servers mariadb-11 8.4
CREATE TABLE t (id INT PRIMARY KEY, j JSON);
INSERT INTO t VALUES (1, '{"b": true}'), (2, '{"b": 1.50}');
@submit
@sync
ALTER TABLE t RENAME COLUMN j TO k;
ALTER TABLE t CHANGE k l JSON;
INSERT INTO t VALUES (3, '[]');
