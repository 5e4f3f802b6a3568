@servers mariadb-11 8.4
-- The sql_mode changes the result of a conversion that is otherwise safe.
SET sql_mode='ALLOW_INVALID_DATES';
CREATE TABLE t (id INT PRIMARY KEY, c DATE);
INSERT INTO t VALUES (1,'2020-02-31');
@submit
@sync
SET sql_mode='';
ALTER TABLE t MODIFY c DATETIME;
