@servers mariadb-11 8.4
-- In MariaDB, x'31' is the string '1'.
CREATE TABLE t (id INT PRIMARY KEY, a INT, s VARCHAR(20), d DATE);
INSERT INTO t VALUES (1,1,'ab','2021-01-03');
@submit
@sync
ALTER TABLE t ADD c INT DEFAULT x'31';
