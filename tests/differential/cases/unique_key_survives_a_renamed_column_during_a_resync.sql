-- A unique key that is dropped and built again would come last.
CREATE TABLE t (id INT PRIMARY KEY, a INT UNIQUE, b INT UNIQUE);
INSERT INTO t VALUES (1, 1, 1), (2, 2, 2);
@submit
@sync
@pause
ALTER TABLE t CHANGE a c INT;
@resync {a}.t
@resume
