-- One statement adds an AUTO_INCREMENT column to a new table and renames the table.
CREATE TABLE t (id INT PRIMARY KEY);
@submit
@sync
@pause
CREATE TABLE a (id INT PRIMARY KEY);
ALTER TABLE a ADD n INT AUTO_INCREMENT UNIQUE, RENAME TO b;
