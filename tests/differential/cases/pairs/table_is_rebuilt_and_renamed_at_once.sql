@servers 5.7 8.4
@servers mariadb-10.11 8.4
-- These servers lose the table's own foreign keys, and leave those of its children with the old name.
CREATE TABLE p (id INT PRIMARY KEY, v INT);
CREATE TABLE c (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES p (id) ON DELETE CASCADE);
CREATE TABLE d (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES p (id) ON DELETE CASCADE);
INSERT INTO p VALUES (1, 1), (2, 2);
INSERT INTO c VALUES (1, 1), (2, 2);
INSERT INTO d VALUES (1, 1), (2, 2);
@submit
@sync
ALTER TABLE c MODIFY id BIGINT NOT NULL, RENAME TO c2;
DELETE FROM p WHERE id = 1;
@sync
ALTER TABLE p MODIFY v BIGINT, RENAME TO p2;
DELETE FROM p2 WHERE id = 2;
