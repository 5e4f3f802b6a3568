@servers 8.4 mariadb-11
CREATE TABLE copied (id INT PRIMARY KEY, offset INT, KEY (offset));
INSERT INTO copied (id) VALUES (1), (2);
@submit
@sync
CREATE TABLE streamed (id INT PRIMARY KEY, offset INT, KEY (offset));
INSERT INTO streamed (id) VALUES (1), (2);
