@servers mariadb-11 8.4
CREATE TABLE t (id INT PRIMARY KEY, c FLOAT);
INSERT INTO t VALUES (1, 0.1), (2, 16777217), (3, 1e-10), (4, 3.4e38);
@submit
@sync
ALTER TABLE t MODIFY c VARCHAR(30);
