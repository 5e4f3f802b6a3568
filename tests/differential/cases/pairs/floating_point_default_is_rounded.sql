@servers 8.0 9.7
-- The server rounds half to even.
CREATE TABLE t (id INT PRIMARY KEY, a INT, s VARCHAR(20), d DATE);
INSERT INTO t VALUES (1,1,'ab','2021-01-03');
@submit
@sync
ALTER TABLE t ADD c DOUBLE(8,2) DEFAULT 0.125;
