-- The copy must use the definition at the job's position, not the present one.
CREATE TABLE p (id INT PRIMARY KEY);
CREATE TABLE q (id INT PRIMARY KEY);
@submit
@sync
@pause
CREATE TABLE c (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES p (id) ON DELETE CASCADE);
@resync {a}.c
RENAME TABLE q TO x, p TO q, x TO p;
CREATE INDEX i ON c (p, id);
