@servers 5.7 8.4
CREATE TABLE t (id INT PRIMARY KEY, p POINT, g0 DOUBLE AS (ST_X(p)) STORED) DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci;
INSERT INTO t (id,p) VALUES (1,ST_GeomFromText('POINT(10 50)',4326));
@submit
@sync
INSERT INTO t (id,p) VALUES (100,ST_GeomFromText('POINT(10 50)',4326));
