-- Rows between two schema changes, with the default binlog_row_metadata.
@option kafka
CREATE TABLE t (id INT PRIMARY KEY, v INT);
INSERT INTO t VALUES (1, 10), (2, 20), (3, 30);
@submit
@sync
@pause
ALTER TABLE t ADD c INT;
UPDATE t SET c = v + 1;
DELETE FROM t WHERE id = 2;
ALTER TABLE t DROP v;
