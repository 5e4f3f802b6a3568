-- Non-ASCII text in the definitions of tables that are copied.
CREATE TABLE mood (id INT PRIMARY KEY, n INT, mood VARCHAR(9) AS (IF(n > 0, '😀', '-')) STORED, e ENUM('a', '😀'), d VARCHAR(9) DEFAULT '👍');
INSERT INTO mood (id, n, e) VALUES (1, 1, '😀'), (2, 0, 'a');
SET NAMES latin1;
  CREATE TABLE size (id INT PRIMARY KEY, g VARCHAR(20) AS (CONCAT('groß', id)) STORED);
  SET NAMES utf8mb4;
INSERT INTO size (id) VALUES (1);
@submit
