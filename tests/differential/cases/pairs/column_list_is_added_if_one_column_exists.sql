@servers mariadb-10.11 8.4
@servers mariadb-11 8.4
@servers mariadb-11 mariadb-11
CREATE TABLE t (id INT PRIMARY KEY, a INT);
INSERT INTO t VALUES (1, 1), (2, 2), (3, 3);
@submit
@sync
ALTER TABLE t ADD COLUMN IF NOT EXISTS (a INT, b INT);
UPDATE t SET b = 5;
INSERT INTO t (id) VALUES (9);
