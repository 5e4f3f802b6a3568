CREATE TABLE t (id INT PRIMARY KEY, v INT, s VARCHAR(20));
INSERT INTO t VALUES (1,1,'a'),(2,2,'b'),(3,3,'c');
@submit
@sync
CREATE TABLE t2 LIKE t;
RENAME TABLE t TO _t_old, t2 TO t;
DROP TABLE _t_old;
CREATE TABLE t2 LIKE t;
RENAME TABLE t TO _t_old, t2 TO t;
DROP TABLE _t_old;
