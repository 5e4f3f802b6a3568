@servers 8.0 9.7
CREATE TABLE t (id INT PRIMARY KEY, j JSON, ts TIMESTAMP NULL, d DATE AS (DATE(ts)) STORED);
@submit
@sync
SET time_zone='+05:00';
INSERT INTO t (id,j,ts) VALUES (1,'{"a":1,"b":"xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx"}','2020-01-02 01:00:00');
SET binlog_row_value_options=PARTIAL_JSON;
UPDATE t SET j=JSON_SET(j,'$.a',2), ts='2020-01-03 01:00:00';
