@servers 8.0 9.7
CREATE TABLE t (id INT, at TIMESTAMP NULL, j JSON, day DATE AS (DATE(at)) STORED);
@submit
@sync
SET time_zone = '+08:00';
INSERT INTO t (id, at, j) VALUES (1, '2024-03-19 05:30:00', '1');
UPDATE t SET j = '2';
