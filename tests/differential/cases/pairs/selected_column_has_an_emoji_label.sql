@servers 8.0 9.7
@servers mariadb-11 mariadb-11
CREATE TABLE t (id INT PRIMARY KEY, s SET('a', '👍x')) CHARSET utf8mb4;
INSERT INTO t VALUES (1, 3);
@submit
@sync
CREATE TABLE u AS SELECT * FROM t;
INSERT INTO u VALUES (2, 2);
