@servers 5.7 8.4
SET sql_mode='';
CREATE TABLE t (id INT PRIMARY KEY, s VARCHAR(20), g VARCHAR(3) AS (CONCAT(s,s)) STORED);
INSERT INTO t (id,s) VALUES (1,'abcd');
@submit
@sync
INSERT INTO t (id,s) VALUES (2,'abcd');
ALTER TABLE t MODIFY id BIGINT;
