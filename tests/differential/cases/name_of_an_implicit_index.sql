-- MySQL replaces the implicit index of a dropped foreign key, but keeps an explicit index.
CREATE TABLE team (id INT PRIMARY KEY);
CREATE TABLE player (id INT PRIMARY KEY, team INT, CONSTRAINT fk_old FOREIGN KEY (team) REFERENCES team (id));
@submit
@sync
ALTER TABLE player DROP FOREIGN KEY fk_old;
ALTER TABLE player ADD FOREIGN KEY (team) REFERENCES team (id);
