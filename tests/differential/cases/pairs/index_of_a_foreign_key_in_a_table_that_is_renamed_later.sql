@servers 8.4 5.7
CREATE TABLE p (id INT PRIMARY KEY);
CREATE TABLE c (id INT PRIMARY KEY, p INT, KEY own (p), FOREIGN KEY (p) REFERENCES p (id));
@submit
@sync
@pause
ALTER TABLE c ADD KEY other (p);
RENAME TABLE c TO x, p TO c, x TO p;
