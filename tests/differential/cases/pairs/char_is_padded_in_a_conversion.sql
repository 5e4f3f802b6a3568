@servers 5.7 8.4
-- The sql_mode changes the result of a conversion that is otherwise safe.
CREATE TABLE t (id INT PRIMARY KEY, c CHAR(5));
INSERT INTO t VALUES (1,'a');
@submit
@sync
SET sql_mode='STRICT_TRANS_TABLES,PAD_CHAR_TO_FULL_LENGTH';
ALTER TABLE t MODIFY c VARCHAR(9);
