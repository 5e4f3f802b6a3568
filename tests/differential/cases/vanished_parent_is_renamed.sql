-- The ALTER is not understood, and the lookup finds no table of that name any more.
CREATE TABLE p (id INT PRIMARY KEY);
CREATE TABLE c (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES p (id));
INSERT INTO p VALUES (1), (2);
INSERT INTO c VALUES (1, 1), (2, 2);
@submit
@sync
@pause
ALTER TABLE p CONVERT TO CHARACTER SET DEFAULT;
RENAME TABLE p TO q;
