@servers mariadb-11 8.4
@option may-refuse
CREATE TABLE t (id INT PRIMARY KEY, s VARCHAR(40), g DATE AS (DATE(s)) STORED);
INSERT INTO t (id,s) VALUES (1,'2020-01-02 23:59:59.9999999');
