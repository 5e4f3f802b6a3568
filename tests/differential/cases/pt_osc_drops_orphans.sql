CREATE TABLE p (id INT PRIMARY KEY);
CREATE TABLE t (id INT PRIMARY KEY, v INT, s VARCHAR(20), CONSTRAINT f FOREIGN KEY (v) REFERENCES p(id));
INSERT INTO p VALUES (1);
SET foreign_key_checks=0;
INSERT INTO t VALUES (1,1,'a'),(2,2,'orphan');
SET foreign_key_checks=1;
@submit
@sync
CREATE TABLE _t_new (id INT PRIMARY KEY, v INT, s VARCHAR(20), KEY f (v), CONSTRAINT _f FOREIGN KEY (v) REFERENCES p(id));
ALTER TABLE _t_new ADD n INT;
CREATE TRIGGER pt_osc_x_t_ins AFTER INSERT ON t FOR EACH ROW REPLACE INTO `_t_new` (id,v,s) VALUES (NEW.id,NEW.v,NEW.s);
INSERT IGNORE INTO _t_new (id,v,s) SELECT * FROM t;
RENAME TABLE t TO _t_old, _t_new TO t;
DROP TABLE _t_old;
