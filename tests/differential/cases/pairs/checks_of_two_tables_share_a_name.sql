@servers mariadb-11 8.4
CREATE TABLE t (id INT PRIMARY KEY, CONSTRAINT positive CHECK (id > 0));
@submit
@sync
CREATE TABLE u (id INT PRIMARY KEY, CONSTRAINT positive CHECK (id > 0));
INSERT INTO u VALUES (1);
