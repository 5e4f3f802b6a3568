@servers 8.4 5.7
-- Trailing spaces count in the source's collation, but not in the target's.
CREATE TABLE copied (id INT PRIMARY KEY, a VARCHAR(9), same INT AS (a = 'x') STORED) CHARSET utf8mb4;
INSERT INTO copied (id, a) VALUES (1, 'x ');
@submit
@sync
CREATE TABLE streamed (id INT PRIMARY KEY, a VARCHAR(9)) CHARSET utf8mb4;
INSERT INTO streamed VALUES (1, 'x ');
ALTER TABLE streamed ADD same INT AS (a = 'x') STORED;
