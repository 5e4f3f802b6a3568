@servers 8.0 9.7
-- The binary log does not record div_precision_increment.
CREATE TABLE t (id INT PRIMARY KEY, a INT, s VARCHAR(20), d DATE);
INSERT INTO t VALUES (1,1,'ab','2021-01-03');
@submit
@sync
SET div_precision_increment=20;
ALTER TABLE t ADD c DECIMAL(30,20) DEFAULT (a/3);
