-- Cascades into a schema that has a different name on the target.
@option renamed
CREATE TABLE team (id INT PRIMARY KEY);
CREATE TABLE player (id INT PRIMARY KEY, team INT, FOREIGN KEY (team) REFERENCES team (id) ON DELETE CASCADE ON UPDATE CASCADE);
INSERT INTO team VALUES (1), (2);
INSERT INTO player VALUES (1, 1), (2, 2);
@submit
@sync
DELETE FROM team WHERE id = 1;
UPDATE team SET id = 3 WHERE id = 2;
