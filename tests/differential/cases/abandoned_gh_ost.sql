-- gh-ost has died, and somebody swaps its incomplete table in.
CREATE TABLE t (id INT PRIMARY KEY, v INT);
INSERT INTO t VALUES (1, 1), (2, 2);
@submit
@sync
create /* gh-ost */ table _t_gho like t;
alter /* gh-ost */ table _t_gho ADD n INT;
INSERT INTO _t_gho (id, v) SELECT * FROM t;
INSERT INTO t VALUES (3, 3);
RENAME TABLE t TO _t_del, _t_gho TO t;
DROP TABLE _t_del;
