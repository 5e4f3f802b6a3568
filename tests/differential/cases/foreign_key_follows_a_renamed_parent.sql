-- The foreign key must follow its parent to the name that another new table had.
CREATE TABLE child (id INT PRIMARY KEY, parent INT);
@submit
@sync
@pause
CREATE TABLE a (id INT PRIMARY KEY);
CREATE TABLE b (id INT PRIMARY KEY);
ALTER TABLE child ADD FOREIGN KEY (parent) REFERENCES b (id);
RENAME TABLE a TO c, b TO a;
