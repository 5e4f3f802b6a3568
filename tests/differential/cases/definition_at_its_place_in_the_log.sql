-- The final definition of the new table is invalid until its parent has been altered.
CREATE TABLE team (id INT PRIMARY KEY);
@submit
@sync
@pause
CREATE TABLE player (id INT PRIMARY KEY, team BIGINT);
ALTER TABLE team MODIFY id BIGINT;
ALTER TABLE player ADD FOREIGN KEY (team) REFERENCES team (id);
