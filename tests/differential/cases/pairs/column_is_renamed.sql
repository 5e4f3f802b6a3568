@servers 8.4 5.7
ALTER DATABASE {a} COLLATE utf8mb4_general_ci;
CREATE TABLE t (id INT PRIMARY KEY, a INT);
INSERT INTO t VALUES (1, 1), (2, 2), (3, 3);
@submit
@sync
ALTER TABLE t RENAME COLUMN a TO b;
UPDATE t SET b = 7;
INSERT INTO t (id) VALUES (9);
