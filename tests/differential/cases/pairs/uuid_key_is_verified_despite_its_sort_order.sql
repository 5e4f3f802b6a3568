@servers mariadb-11 8.4
CREATE TABLE t (id UUID PRIMARY KEY, n INT);
@submit
@sync
INSERT INTO t SELECT CONCAT(LEFT(MD5(seq), 8), '-0000-1000-8000-', LPAD(seq, 12, 0)), seq FROM seq_1_to_15000;
