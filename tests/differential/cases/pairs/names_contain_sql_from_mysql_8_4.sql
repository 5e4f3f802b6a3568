@servers 8.4 5.7
ALTER DATABASE {a} COLLATE utf8mb4_general_ci;
CREATE TABLE copied (id INT PRIMARY KEY, `a) STORED` INT, `b DEFAULT (` TEXT, `c REFERENCES p` INT, KEY `FOREIGN KEY (` (`a) STORED`));
INSERT INTO copied (id) VALUES (1), (2);
@submit
@sync
CREATE TABLE streamed (id INT PRIMARY KEY, `a) STORED` INT, `b DEFAULT (` TEXT, `c REFERENCES p` INT, KEY `FOREIGN KEY (` (`a) STORED`));
INSERT INTO streamed (id) VALUES (1), (2);
