@servers 8.4 5.7
@servers 8.4 mariadb-11
CREATE TABLE copied (id INT PRIMARY KEY, k VARCHAR(9), UNIQUE (k)) CHARSET utf8mb4;
INSERT INTO copied VALUES (1, '🍣'), (2, '🍺');
@submit
@sync
CREATE TABLE streamed (id INT PRIMARY KEY, k VARCHAR(9), UNIQUE (k)) CHARSET utf8mb4;
INSERT INTO streamed VALUES (1, '🍣'), (2, '🍺');
