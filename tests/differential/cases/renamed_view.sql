CREATE TABLE t (id INT PRIMARY KEY, v INT, s VARCHAR(20));
INSERT INTO t VALUES (1,1,'a'),(2,2,'b'),(3,3,'c');
CREATE VIEW w AS SELECT * FROM t;
@submit
@sync
CREATE VIEW w_next AS SELECT id FROM t;
RENAME TABLE w TO w_prev, w_next TO w;
@sync
DROP VIEW w, w_prev;
