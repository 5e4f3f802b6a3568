@servers 5.7 8.4
@servers 8.0 9.7
@servers mariadb-11 8.4
SET time_zone = '+08:00';
CREATE TABLE copied (id INT PRIMARY KEY, at TIMESTAMP DEFAULT '2020-01-01 00:00:00');
INSERT INTO copied (id) VALUES (1), (2);
@submit
@sync
CREATE TABLE streamed (id INT PRIMARY KEY, at TIMESTAMP DEFAULT '2020-01-01 00:00:00');
INSERT INTO streamed (id) VALUES (1), (2);
