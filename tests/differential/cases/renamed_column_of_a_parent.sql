-- The child's stored definition must follow, or its staging table cannot be created.
CREATE TABLE p (id INT PRIMARY KEY);
CREATE TABLE c (id INT PRIMARY KEY, p INT, CONSTRAINT f FOREIGN KEY (p) REFERENCES p (id) ON DELETE CASCADE ON UPDATE CASCADE);
INSERT INTO p VALUES (1), (2), (3);
INSERT INTO c VALUES (1, 1), (2, 2), (3, 3);
@submit
@sync
ALTER TABLE p RENAME COLUMN id TO code;
UPDATE p SET code = 7 WHERE code = 1;
@sync
@resync {a}.p
DELETE FROM p WHERE code = 2;
