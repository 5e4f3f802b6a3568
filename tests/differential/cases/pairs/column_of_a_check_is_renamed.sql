@servers mariadb-11 8.4
CREATE TABLE t (id INT PRIMARY KEY, a INT);
INSERT INTO t VALUES (1, 1), (2, 2), (3, 3);
@submit
@sync
ALTER TABLE t ADD CONSTRAINT positive CHECK (a > 0);
ALTER TABLE t RENAME COLUMN a TO b;
INSERT INTO t (id) VALUES (9);
