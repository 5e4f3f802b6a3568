-- A resync must not swallow a schema change that the job has yet to apply.
CREATE TABLE t (id INT PRIMARY KEY) PARTITION BY RANGE (id) (PARTITION p0 VALUES LESS THAN (10), PARTITION p1 VALUES LESS THAN (40));
@submit
@sync
@resync {a}.t
ALTER TABLE t DROP PARTITION p1;
