-- The server does not compute such a column for a row event.
CREATE TABLE t (id INT PRIMARY KEY, g VARCHAR(9) AS (CONCAT('a', 'b')) STORED);
INSERT INTO t (id) VALUES (1);
@submit
@sync
INSERT INTO t (id) VALUES (2);
