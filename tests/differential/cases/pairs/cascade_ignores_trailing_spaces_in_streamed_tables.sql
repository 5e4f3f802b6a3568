@servers 5.7 8.4
@servers mariadb-10.11 8.4
@servers mariadb-11 8.4
CREATE TABLE t (id INT PRIMARY KEY, a INT);
INSERT INTO t VALUES (1, 1), (2, 2), (3, 3);
@submit
@sync
CREATE TABLE p (k VARCHAR(9) PRIMARY KEY) CHARSET utf8mb4;
CREATE TABLE c (id INT PRIMARY KEY, k VARCHAR(9), FOREIGN KEY (k) REFERENCES p (k) ON DELETE CASCADE ON UPDATE CASCADE) CHARSET utf8mb4;
INSERT INTO p VALUES ('x'), ('y');
INSERT INTO c VALUES (1, 'x'), (2, 'x '), (3, 'y ');
DELETE FROM p WHERE k = 'x';
UPDATE p SET k = 'z';
