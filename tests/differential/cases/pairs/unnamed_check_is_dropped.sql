@servers 8.4 mariadb-11
CREATE TABLE t (id INT PRIMARY KEY, a INT);
INSERT INTO t VALUES (1, 1), (2, 2), (3, 3);
@submit
@sync
ALTER TABLE t ADD CHECK (a > 0);
ALTER TABLE t DROP CHECK t_chk_1;
INSERT INTO t VALUES (4, -1);
