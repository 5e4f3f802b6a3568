@servers mariadb-11 8.4
CREATE TABLE t (id VARCHAR(20) PRIMARY KEY) COLLATE utf8mb4_uca1400_ai_ci;
@submit
@sync
INSERT INTO t SELECT CONCAT(ELT(1 + seq % 5, 'a', 'a\t', '🥲', '_', 'ẞ'), seq) FROM seq_1_to_15000;
