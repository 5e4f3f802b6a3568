@servers 8.4 mariadb-11
CREATE TABLE copied (id INT PRIMARY KEY, j JSON);
INSERT INTO copied VALUES (1, '{"b": [1.50, null, "é😀"], "a": 1e2}'), (2, 'null'), (3, NULL);
@submit
@sync
CREATE TABLE streamed (id INT PRIMARY KEY, j JSON);
INSERT INTO streamed VALUES (1, '{"b": [1.50, null, "é😀"], "a": 1e2}'), (2, 'null'), (3, NULL);
