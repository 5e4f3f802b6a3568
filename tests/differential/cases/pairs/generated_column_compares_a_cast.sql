@servers mariadb-11 8.4
CREATE TABLE t (id INT PRIMARY KEY, s VARCHAR(20), g INT AS (CAST(s AS CHAR)='a') STORED) CHARSET utf8mb4 COLLATE utf8mb4_bin;
INSERT INTO t (id,s) VALUES (1,'a ');
