-- A cascade from a parent that is created while the job lags.
CREATE TABLE player (id INT PRIMARY KEY, team INT);
INSERT INTO player VALUES (1, 1), (2, 2);
@submit
@sync
@pause
CREATE TABLE team (id INT PRIMARY KEY);
INSERT INTO team VALUES (1), (2);
ALTER TABLE player ADD FOREIGN KEY (team) REFERENCES team (id) ON DELETE CASCADE;
DELETE FROM team WHERE id = 1;
