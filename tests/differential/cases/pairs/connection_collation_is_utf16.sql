@servers 8.0 9.7
CREATE TABLE t (id INT PRIMARY KEY, a INT);
INSERT INTO t VALUES (1, 1), (2, 2), (3, 3);
@submit
@sync
SET collation_connection = utf16_general_ci;
ALTER TABLE t ADD b VARCHAR(9) DEFAULT 'groß';
CREATE TABLE u (id INT PRIMARY KEY, e ENUM('a', 'é') DEFAULT 'é');
INSERT INTO u (id) VALUES (1);
INSERT INTO t (id) VALUES (9);
