CREATE TABLE t (id INT PRIMARY KEY, v INT, s VARCHAR(20));
INSERT INTO t VALUES (1,1,'a'),(2,2,'b'),(3,3,'c');
@submit
@sync
CREATE TABLE _t_new LIKE t;
ALTER TABLE _t_new ENGINE=InnoDB;
CREATE TRIGGER pt_osc_x_t_ins AFTER INSERT ON t FOR EACH ROW REPLACE INTO `_t_new` (id,v,s) VALUES (NEW.id,NEW.v,NEW.s);
INSERT IGNORE INTO _t_new SELECT * FROM t WHERE id>1;
RENAME TABLE t TO _t_old, _t_new TO t;
DROP TABLE _t_old;
