@servers mariadb-11 8.4
@servers mariadb-11 mariadb-11
-- The existing rows get an empty string, which is not valid JSON.
CREATE TABLE t (id INT PRIMARY KEY, a INT);
INSERT INTO t VALUES (1, 1), (2, 2), (3, 3);
@submit
@sync
ALTER TABLE t ADD j JSON NOT NULL;
INSERT INTO t VALUES (4, 4, '{}');
@sync
@resync {a}.t
