@servers 8.4 mariadb-11
CREATE TABLE t (id INT PRIMARY KEY, a VARCHAR(20), b VARCHAR(20), g VARCHAR(60) AS (CONCAT(a,'\n',b)) STORED) CHARSET utf8mb4 COLLATE utf8mb4_general_ci;
INSERT INTO t (id,a,b) VALUES (1,'x','y');
