@servers mariadb-11 mariadb-11
-- The statement discards a row that was stored without the check.
CREATE TABLE t (id INT PRIMARY KEY, a INT, CONSTRAINT k CHECK (a > 0));
SET check_constraint_checks=0;
INSERT INTO t VALUES (1,1),(2,-1);
SET check_constraint_checks=1;
@submit
@sync
ALTER IGNORE TABLE t MODIFY a BIGINT;
