@servers 5.7 8.4
-- MySQL 5.7 accepts this statement, and 8.4 does not.
CREATE TABLE t (id INT PRIMARY KEY, c TEXT);
INSERT INTO t VALUES (1,REPEAT('a',300));
@submit
@sync
ALTER TABLE t MODIFY c TINYTEXT;
