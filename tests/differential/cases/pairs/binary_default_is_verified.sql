@servers 5.7 8.4
@servers 8.4 mariadb-11
@servers mariadb-11 8.4
CREATE TABLE copied (id INT PRIMARY KEY, b BINARY(3) DEFAULT 'abc', v VARBINARY(9) NOT NULL DEFAULT '', p BINARY(4) DEFAULT 'a');
INSERT INTO copied (id) VALUES (1), (2);
@submit
@sync
CREATE TABLE streamed (id INT PRIMARY KEY, b BINARY(3) DEFAULT 'abc', v VARBINARY(9) NOT NULL DEFAULT '', p BINARY(4) DEFAULT 'a');
INSERT INTO streamed (id) VALUES (1), (2);
