@servers mariadb-11 mariadb-11
CREATE TABLE t (id INT PRIMARY KEY, a INT);
INSERT INTO t VALUES (1, 1), (2, 2), (3, 3);
@submit
@sync
ALTER TABLE t ADD r DOUBLE DEFAULT rand();
ALTER TABLE t ADD s DATETIME(6) DEFAULT sysdate(6);
INSERT INTO t (id) VALUES (9);
