@servers 5.7 8.4
CREATE TABLE copied (id INT PRIMARY KEY, s VARCHAR(9) AS (CAST(id AS CHAR))) CHARSET utf8mb4;
INSERT INTO copied (id) VALUES (1), (2);
@submit
@sync
CREATE TABLE streamed (id INT PRIMARY KEY, s VARCHAR(9) AS (CAST(id AS CHAR))) CHARSET utf8mb4;
INSERT INTO streamed (id) VALUES (1), (2);
