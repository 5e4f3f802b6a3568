@servers 8.0 9.7
@servers mariadb-11 8.4
SET sql_mode = '', time_zone = 'Europe/Berlin';
CREATE TABLE t (id INT PRIMARY KEY, c DATETIME);
INSERT INTO t VALUES (1, '2024-03-31 02:30:00'), (2, '2024-10-27 02:30:00'), (3, '2024-07-01 12:00:00');
@submit
@sync
ALTER TABLE t MODIFY c TIMESTAMP NULL;
