@servers mariadb-11 8.4
@option may-refuse
CREATE TABLE p (k VARCHAR(9) PRIMARY KEY) COLLATE utf8mb4_uca1400_ai_ci;
CREATE TABLE c (id INT PRIMARY KEY, k VARCHAR(9), FOREIGN KEY (k) REFERENCES p (k) ON DELETE CASCADE ON UPDATE CASCADE) COLLATE utf8mb4_uca1400_ai_ci;
INSERT INTO p VALUES ('x'), ('y');
INSERT INTO c VALUES (1, 'x'), (2, 'x '), (3, 'y ');
@submit
@sync
DELETE FROM p WHERE k = 'x';
UPDATE p SET k = 'z';
