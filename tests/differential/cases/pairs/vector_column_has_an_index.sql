@servers mariadb-11 mariadb-11
CREATE TABLE copied (id INT PRIMARY KEY, v VECTOR(2) NOT NULL, VECTOR INDEX (v));
INSERT INTO copied VALUES (1, VEC_FromText('[1, 2.5]'));
@submit
@sync
CREATE TABLE streamed (id INT PRIMARY KEY, v VECTOR(2) NOT NULL, VECTOR INDEX (v));
INSERT INTO streamed VALUES (1, VEC_FromText('[1, 2.5]'));
