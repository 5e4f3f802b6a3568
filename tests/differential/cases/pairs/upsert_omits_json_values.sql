@servers mariadb-11 8.4
-- MariaDB logs upserts without their generated values, which the target stores in ordinary columns.
CREATE TABLE other (id INT PRIMARY KEY);
@submit
@sync
CREATE TABLE keyed (id INT PRIMARY KEY, j JSON, s VARCHAR(4) AS (JSON_VALUE(j, '$.s')) STORED, l CHAR(9) CHARSET latin1 AS (JSON_VALUE(j, '$.s')) VIRTUAL, i INT AS (JSON_VALUE(j, '$.n')) STORED, v BIGINT AS (JSON_VALUE(j, '$.n')) VIRTUAL, d DECIMAL(6,1) AS (JSON_VALUE(j, '$.n')) STORED, twice BIGINT AS (id * 2) VIRTUAL, e TEXT AS (CONCAT(twice, JSON_VALUE(j, '$.s'), v)) VIRTUAL);
CREATE TABLE keyless (id INT UNIQUE, j JSON, s VARCHAR(4) AS (JSON_VALUE(j, '$.s')) STORED, l CHAR(9) CHARSET latin1 AS (JSON_VALUE(j, '$.s')) VIRTUAL, i INT AS (JSON_VALUE(j, '$.n')) STORED, v BIGINT AS (JSON_VALUE(j, '$.n')) VIRTUAL, d DECIMAL(6,1) AS (JSON_VALUE(j, '$.n')) STORED, twice BIGINT AS (id * 2) VIRTUAL, e TEXT AS (CONCAT(twice, JSON_VALUE(j, '$.s'), v)) VIRTUAL);
INSERT INTO keyed (id, j) VALUES (1, '{"s": "a", "n": 1}'), (2, '{"s": "b", "n": 2}'), (3, '{}'), (4, '{"n": 4}');
@sync
INSERT INTO keyed (id, j) VALUES (1, '{"s": "é ", "n": 2.5}'), (3, '{"s": true, "n": "-7"}'), (5, NULL) ON DUPLICATE KEY UPDATE j = VALUES(j);
REPLACE INTO keyed (id, j) VALUES (2, '{"s": "ü", "n": -1.25}'), (4, '{}'), (6, '{"s": "", "n": 1e2}');
@sync
UPDATE keyed SET id = id + 10 WHERE id < 3;
INSERT INTO keyless (id, j) VALUES (1, '{"s": "a", "n": 1}'), (2, '{"s": "b", "n": 2}'), (3, '{}'), (4, '{"n": 4}');
@sync
INSERT INTO keyless (id, j) VALUES (1, '{"s": "é ", "n": 2.5}'), (3, '{"s": true, "n": "-7"}'), (5, NULL) ON DUPLICATE KEY UPDATE j = VALUES(j);
REPLACE INTO keyless (id, j) VALUES (2, '{"s": "ü", "n": -1.25}'), (4, '{}'), (6, '{"s": "", "n": 1e2}');
@sync
UPDATE keyless SET id = id + 10 WHERE id < 3;
