@servers 8.0 9.7
-- Only the result is a TIMESTAMP.
CREATE TABLE t (id INT PRIMARY KEY, d DATETIME, g TIMESTAMP AS (d) STORED);
SET time_zone='+08:00';
INSERT INTO t (id,d) VALUES (1,'2020-03-01');
@submit
@sync
INSERT INTO t (id,d) VALUES (2,'2020-03-01');
