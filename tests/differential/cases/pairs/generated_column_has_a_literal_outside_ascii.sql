@servers 5.7 8.4
-- MySQL 5.7 truncates the literal when it rebuilds the table.
CREATE TABLE t (id INT PRIMARY KEY, s VARCHAR(20), g VARCHAR(90) AS (CONCAT(s, 'groß')) STORED) CHARSET latin1;
INSERT INTO t (id, s) VALUES (1, 'é');
@submit
@sync
ALTER TABLE t MODIFY id BIGINT NOT NULL;
INSERT INTO t (id, s) VALUES (2, 'é');
