@servers 8.4 mariadb-11
CREATE TABLE t (id INT PRIMARY KEY, a INT);
INSERT INTO t VALUES (1, 1), (2, 2), (3, 3);
@submit
@sync
ALTER TABLE t ADD k VARCHAR(9) CHARSET utf8mb4 UNIQUE;
UPDATE t SET k = ELT(id, '🍣', '🍺');
INSERT INTO t (id) VALUES (9);
