@servers 8.4 mariadb-11
@servers mariadb-11 8.4
CREATE TABLE copied (id INT PRIMARY KEY, a INT, CHECK (a >= 0 AND a <= 5));
INSERT INTO copied (id) VALUES (1), (2);
@submit
@sync
CREATE TABLE streamed (id INT PRIMARY KEY, a INT, CHECK (a >= 0 AND a <= 5));
INSERT INTO streamed (id) VALUES (1), (2);
