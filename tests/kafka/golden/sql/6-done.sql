-- The last row, which tells a reader that it has everything.
USE g;
INSERT INTO done VALUES (1);
