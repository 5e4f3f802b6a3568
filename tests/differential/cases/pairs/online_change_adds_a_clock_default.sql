@servers 8.0 9.7
@servers mariadb-11 mariadb-11
CREATE TABLE t (id INT PRIMARY KEY, a INT);
INSERT INTO t VALUES (1, 1), (2, 2), (3, 3);
@submit
@sync
CREATE TABLE _t_new LIKE t;
ALTER TABLE _t_new ADD at DATETIME(6) DEFAULT NOW(6);
CREATE TRIGGER pt_osc_t_ins AFTER INSERT ON t FOR EACH ROW REPLACE INTO `_t_new` (id, a) VALUES (NEW.id, NEW.a);
INSERT IGNORE INTO _t_new (id, a) SELECT id, a FROM t;
RENAME TABLE t TO _t_old, _t_new TO t;
DROP TABLE _t_old;
