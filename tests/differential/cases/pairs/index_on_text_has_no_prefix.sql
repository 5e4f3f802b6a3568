@servers mariadb-10.11 8.4
@servers mariadb-11 8.4
CREATE TABLE copied (id INT PRIMARY KEY, note TEXT, KEY (note));
INSERT INTO copied (id) VALUES (1), (2);
@submit
@sync
CREATE TABLE streamed (id INT PRIMARY KEY, note TEXT, KEY (note));
INSERT INTO streamed (id) VALUES (1), (2);
