// peer against Debezium, from the same binlog into the same broker. `scripts/bench kafka` starts the servers, the peers
// and this program; docs/reference/benchmarks.md says what the figures mean.
//
// Needs io.debezium:debezium-embedded:3.7.1.Final
// Needs io.debezium:debezium-connector-mysql:3.7.1.Final

import com.fasterxml.jackson.databind.ObjectMapper;
import io.debezium.engine.ChangeEvent;
import io.debezium.engine.DebeziumEngine;
import io.debezium.engine.format.JsonByteArray;
import java.io.StringReader;
import java.nio.file.*;
import java.sql.*;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import java.util.function.Predicate;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.*;

class Bench {
    private static final int WAIT_SECONDS_MAX = 300;
    private static final int ROW_BYTES = 190;
    private static final ObjectMapper JSON = new ObjectMapper();

    private final Path folder;
    private final Peers peers;
    private final Source source;
    private final Broker broker;
    private int runs = 3;
    private double scale = 1;

    public static void main(String[] arguments) throws Exception {
        java.util.logging.Logger.getLogger("").setLevel(java.util.logging.Level.WARNING);
        try {
            new Bench(arguments).run();
        } catch (Exception error) {
            // Debezium's threads would keep the JVM alive.
            error.printStackTrace();
            System.exit(1);
        }
        System.exit(0);
    }

    /** Takes the binary, the folder of the peers, the ports of source and broker, and then options. */
    private Bench(String[] arguments) throws Exception {
        folder = Path.of(arguments[1]);
        peers = new Peers(arguments[0], folder);
        source = Source.prepare(arguments[2]);
        broker = new Broker("127.0.0.1:" + arguments[3]);
        for (int at = 4; at < arguments.length; at += 2) {
            switch (arguments[at]) {
                case "--runs" -> runs = Integer.parseInt(arguments[at + 1]);
                case "--scale" -> scale = Double.parseDouble(arguments[at + 1]);
                default -> throw new IllegalArgumentException("expected --quick, --runs N or --scale S, found " + arguments[at]);
            }
        }
    }

    private void run() throws Exception {
        System.out.println("| backlog | peer, rows/s | Debezium, rows/s | ratio | CPU of both peers per row | peak memory: source, sink |");
        System.out.println("|---|---|---|---|---|---|");
        backlog(scaled(6_000), 50);
        backlog(scaled(100_000), 1);
        largeTransaction(scaled(300_000_000 / ROW_BYTES));
        System.out.println("\n| transactions/s | p50 | p99 |\n|---|---|---|");
        latency(50);
        latency(300);
        System.out.println("\n| table | peer resync, rows/s | Debezium snapshot, rows/s | ratio | peer verify, rows/s |");
        System.out.println("|---|---|---|---|---|");
        repair(scaled(1_000_000));
    }

    private int scaled(int count) {
        return Math.max(1, (int) (count * scale));
    }

    /** Run 0 warms up the JIT compilers of Debezium and the broker, and does not count. */
    private void backlog(int transactions, int rowsEach) throws Exception {
        String table = source.createTable("backlog" + rowsEach);
        var jobs = new ArrayList<Job>();
        var engines = new ArrayList<Debezium>();
        for (int run = 0; run <= runs; run++) {
            jobs.add(new Job(table, run).pause());
            engines.add(new Debezium(table, run, "no_data").notePosition());
        }
        source.fill(table, transactions, rowsEach);
        int rows = transactions * rowsEach;
        double[] ours = new double[runs + 1], theirs = ours.clone(), cpu = ours.clone();
        for (int run = 0; run <= runs; run++) {
            cpu[run] = jobs.get(run).catchUp() / rows;
            ours[run] = broker.rowsPerSecond(jobs.get(run).topic, rows);
            engines.get(run).catchUp(rows);
            theirs[run] = broker.rowsPerSecond(engines.get(run).topic, rows);
            System.err.printf("%s, run %d: peer %,.0f rows/s, Debezium %,.0f%n", table, run, ours[run], theirs[run]);
        }
        double peer = percentile(ours, 1, 50), debezium = percentile(theirs, 1, 50);
        System.out.printf("| %,d %d-row transactions | %,.0f | %,.0f | %.1f | %.1f µs | %s |%n",
            transactions, rowsEach, peer, debezium, peer / debezium, percentile(cpu, 1, 50), peers.takePeakMemory());
    }

    private void largeTransaction(int rows) throws Exception {
        String table = source.createTable("large");
        Job job = new Job(table, 0).pause();
        long bytes = source.fill(table, 1, rows);
        double cpu = job.catchUp() / rows;
        System.out.printf("| one transaction of %d MB (%,d rows) | %,.0f | | | %.1f µs | %s |%n",
            bytes / 1_000_000, rows, broker.rowsPerSecond(job.topic, rows), cpu, peers.takePeakMemory());
    }

    /** Measures from the sending of an autocommitted INSERT until a consumer has it. The first two seconds do not count. */
    private void latency(int perSecond) throws Exception {
        String table = source.createTable("latency" + perSecond);
        Job job = new Job(table, 0);
        int warmUp = 2 * perSecond, count = warmUp + scaled(15 * perSecond);
        var arrivals = CompletableFuture.supplyAsync(() -> broker.arrivalNanos(job.topic, count));
        long[] sent = new long[count];
        long start = System.nanoTime();
        for (int row = 0; row < count; row++) {
            TimeUnit.NANOSECONDS.sleep(start + row * 1_000_000_000L / perSecond - System.nanoTime());
            sent[row] = System.nanoTime();
            source.insert(table, row);
        }
        List<Long> arrived = arrivals.get(WAIT_SECONDS_MAX, TimeUnit.SECONDS);
        job.pause();
        double[] millis = new double[count];
        Arrays.setAll(millis, row -> (arrived.get(row) - sent[row]) / 1e6);
        System.out.printf("| %d | %.1f ms | %.1f ms |%n", perSecond, percentile(millis, warmUp, 50), percentile(millis, warmUp, 99));
    }

    /** Repairs a topic in which one row in a thousand is outdated. Debezium can only publish the table again. Run 0 does not count. */
    private void repair(int rows) throws Exception {
        String table = source.createTable("repair");
        source.fill(table, 1, rows);
        Job job = new Job(table, 0);
        double[] resyncs = new double[runs + 1], snapshots = resyncs.clone(), verifications = resyncs.clone();
        for (int run = 0; run <= runs; run++) {
            source.runUnlogged("UPDATE " + table + " SET customer = customer + 1 WHERE id % 1000 = 0");
            resyncs[run] = rows / peers.seconds("resync", job.name, "--yes", "--wait");
            verifications[run] = rows / peers.seconds("verify", job.name);
            var engine = new Debezium(table, run, "initial");
            engine.catchUp(rows);
            snapshots[run] = broker.rowsPerSecond(engine.topic, rows);
        }
        double peer = percentile(resyncs, 1, 50), debezium = percentile(snapshots, 1, 50);
        System.out.printf("| %,d rows | %,.0f | %,.0f | %.1f | %,.0f |%n", rows, peer, debezium, peer / debezium, percentile(verifications, 1, 50));
    }

    private static double percentile(double[] values, int warmUp, int percent) {
        double[] sorted = Arrays.stream(values).skip(warmUp).sorted().toArray();
        return sorted[sorted.length * percent / 100];
    }

    /** A job of peer with default settings, which follows a table from its creation on. */
    private class Job {
        private final String name;
        private final String topic;

        Job(String table, int run) throws Exception {
            name = table + "-" + run;
            topic = name + ".bench." + table;
            Path file = Files.writeString(folder.resolve("job.toml"), """
                name = "%s"
                tables = [{ schema = "bench", table = "%s" }]
                [source]
                host = "127.0.0.1"
                port = %s
                user = "root"
                password = ""
                tls = "disabled"
                constraint = [{ attribute = "${node.datacenter}", value = "shanghai" }]
                [sink]
                kind = "kafka"
                brokers = ["%s"]
                constraint = [{ attribute = "${node.datacenter}", value = "beijing" }]
                """.formatted(name, table, source.port, broker.address));
            peers.ask("submit", file.toString(), "--no-check", "--wait");
        }

        Job pause() throws Exception {
            peers.ask("pause", name);
            peers.awaitPaused(name, true);
            return this;
        }

        /** Returns the microseconds of CPU that the peers have spent on it. */
        double catchUp() throws Exception {
            double before = peers.cpuMicros();
            peers.ask("resume", name);
            peers.awaitPaused(name, false);
            peers.ask("wait", name, "--gtid", source.executed(), "--timeout", WAIT_SECONDS_MAX + "s");
            double spent = peers.cpuMicros() - before;
            pause();
            return spent;
        }
    }

    /** Debezium's engine. Each run goes on from the position of the one before. */
    private class Debezium {
        private final Properties settings = new Properties();
        private final String topic;

        Debezium(String table, int run, String snapshotMode) throws Exception {
            topic = "debezium-" + table + "-" + run;
            settings.load(new StringReader("""
                name=bench
                connector.class=io.debezium.connector.mysql.MySqlConnector
                topic.prefix=bench
                database.hostname=127.0.0.1
                database.port=%s
                database.user=root
                database.password=
                database.ssl.mode=disabled
                database.server.id=77
                table.include.list=bench.%s
                snapshot.mode=%4$s
                include.schema.changes=false
                extended.headers.enabled=false
                converter.schemas.enable=false
                max.batch.size=8192
                max.queue.size=32768
                poll.interval.ms=10
                offset.flush.interval.ms=0
                offset.storage.file.filename=%3$s.offsets
                schema.history.internal=io.debezium.storage.file.history.FileSchemaHistory
                schema.history.internal.file.filename=%3$s.history
                """.formatted(source.port, table, folder.resolve(topic), snapshotMode)));
        }

        Debezium notePosition() throws Exception {
            // The heartbeat that follows the snapshot stores the position.
            settings.setProperty("heartbeat.interval.ms", "100");
            runUntil(heartbeats -> !heartbeats.isEmpty());
            settings.remove("heartbeat.interval.ms");
            return this;
        }

        void catchUp(int rows) throws Exception {
            try (var producer = broker.producer()) {
                producer.partitionsFor(topic);
                int[] sent = {0};
                runUntil(events -> {
                    events.forEach(event -> producer.send(new ProducerRecord<>(topic, event.key(), event.value())));
                    return (sent[0] += events.size()) >= rows;
                });
            }
        }

        private void runUntil(Predicate<List<ChangeEvent<byte[], byte[]>>> isLastBatch) throws Exception {
            var done = new CompletableFuture<Void>();
            var engine = DebeziumEngine.create(JsonByteArray.class).using(settings)
                .using((success, message, error) -> done.completeExceptionally(new IllegalStateException(message, error)))
                .notifying((events, committer) -> {
                    if (isLastBatch.test(events)) {
                        committer.markProcessed(events.get(events.size() - 1));
                        committer.markBatchFinished();
                        done.complete(null);
                    }
                }).build();
            try (engine) {
                new Thread(engine).start();
                done.get(WAIT_SECONDS_MAX, TimeUnit.SECONDS);
            }
        }
    }

    private record Peers(String binary, Path folder) {
        /** The first runs the sources of all jobs, the second their sinks. */
        private static final List<String> NAMES = List.of("sh-1", "bj-1");

        String ask(String... words) throws Exception {
            var command = new ArrayList<>(List.of(binary, "--address", folder.resolve(NAMES.get(1)).toString()));
            command.addAll(List.of(words));
            Process process = new ProcessBuilder(command).redirectErrorStream(true).start();
            String output = new String(process.getInputStream().readAllBytes());
            if (process.waitFor() != 0) throw new IllegalStateException(command + " failed: " + output);
            return output;
        }

        /** Returns how long a command takes. It must succeed. */
        double seconds(String... words) throws Exception {
            long start = System.nanoTime();
            ask(words);
            return (System.nanoTime() - start) / 1e9;
        }

        void awaitPaused(String job, boolean isPaused) throws Exception {
            for (int tries = 0; tries < 10 * WAIT_SECONDS_MAX; tries++) {
                if (JSON.readTree(ask("status", job, "--json")).get("state").asText().equals("paused") == isPaused) return;
                Thread.sleep(100);
            }
            throw new TimeoutException("the job did not pause or resume: " + ask("status", job));
        }

        double cpuMicros() throws Exception {
            long nanos = 0;
            for (String name : NAMES) nanos += ProcessHandle.of(pid(name)).orElseThrow().info().totalCpuDuration().orElseThrow().toNanos();
            return nanos / 1e3;
        }

        /** Returns the most resident memory that each peer has had since the last call. */
        String takePeakMemory() throws Exception {
            var peaks = new StringJoiner(", ");
            for (String name : NAMES) {
                Path process = Path.of("/proc/" + pid(name));
                String kibibytes = Files.readString(process.resolve("status")).replaceFirst("(?s).*VmHWM:\\s*(\\d+).*", "$1");
                peaks.add(Long.parseLong(kibibytes) * 1024 / 1_000_000 + " MB");
                Files.writeString(process.resolve("clear_refs"), "5");
            }
            return peaks.toString();
        }

        private long pid(String name) throws Exception {
            return Long.parseLong(Files.readString(folder.resolve(name + ".pid")).trim());
        }
    }

    private record Source(String port, Statement session) {
        /** The values of row `n`, which take about ROW_BYTES in the binlog. */
        private static final String ROW = "n, n % 5000, n % 100000 / 100, NOW(6), LEFT(SHA2(-n, 256), 32), CONCAT(SHA2(n, 256), REPEAT(' note', 13))";

        static Source prepare(String port) throws SQLException {
            String url = "jdbc:mysql://127.0.0.1:" + port + "/bench?createDatabaseIfNotExist=true&sslMode=DISABLED";
            Statement session = DriverManager.getConnection(url, "root", "").createStatement();
            session.execute("SET cte_max_recursion_depth = 100000000");
            return new Source(port, session);
        }

        /** Also begins a new binlog, so that no reader has to skip an earlier workload. */
        String createTable(String table) throws SQLException {
            session.execute("FLUSH BINARY LOGS");
            session.execute("CREATE TABLE " + table
                + " (id BIGINT PRIMARY KEY, customer INT, amount DECIMAL(12,2), changed DATETIME(6), item VARCHAR(40), note VARCHAR(200))");
            return table;
        }

        /** Returns the bytes that the binlog has then. */
        long fill(String table, int transactions, int rowsEach) throws SQLException {
            String insert = "INSERT INTO %s WITH RECURSIVE s(n) AS (SELECT %d UNION ALL SELECT n + 1 FROM s LIMIT %d) SELECT %s FROM s";
            for (int at = 0; at < transactions; at++) session.execute(insert.formatted(table, at * rowsEach, rowsEach, ROW));
            return Long.parseLong(value("SHOW BINARY LOGS", 2));
        }

        void insert(String table, int id) throws SQLException {
            session.execute("INSERT INTO %s SELECT %s FROM (SELECT %d AS n) s".formatted(table, ROW, id));
        }

        void runUnlogged(String sql) throws SQLException {
            for (String statement : List.of("SET sql_log_bin = 0", sql, "SET sql_log_bin = 1")) session.execute(statement);
        }

        String executed() throws SQLException {
            return value("SELECT @@gtid_executed", 1);
        }

        /** Returns a column of the last row. */
        private String value(String sql, int column) throws SQLException {
            try (ResultSet rows = session.executeQuery(sql)) {
                String value = null;
                while (rows.next()) value = rows.getString(column);
                return value;
            }
        }
    }

    /** Each topic has one partition, and each record the time at which the broker appended it. */
    private record Broker(String address) {
        KafkaProducer<byte[], byte[]> producer() {
            Map<String, Object> settings = Map.of("bootstrap.servers", address, "compression.type", "lz4", "batch.size", 512 << 10, "linger.ms", 10);
            return new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
        }

        /** Returns the rate between the first and the last record. The topic must have each of the rows once, in order. */
        double rowsPerSecond(String topic, int rows) {
            var millis = new LongSummaryStatistics();
            read(topic, rows, record -> millis.accept(record.timestamp()));
            return rows * 1e3 / (millis.getMax() - millis.getMin());
        }

        List<Long> arrivalNanos(String topic, int rows) {
            var nanos = new ArrayList<Long>();
            read(topic, rows, record -> nanos.add(System.nanoTime()));
            return nanos;
        }

        private void read(String topic, int rows, java.util.function.Consumer<ConsumerRecord<String, ?>> each) {
            Map<String, Object> settings = Map.of("bootstrap.servers", address, "isolation.level", "read_committed", "auto.offset.reset", "earliest");
            var partition = new TopicPartition(topic, 0);
            try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new ByteBufferDeserializer())) {
                consumer.assign(List.of(partition));
                long deadline = System.currentTimeMillis() + WAIT_SECONDS_MAX * 1000;
                for (int id = 0; id < rows || consumer.currentLag(partition).orElse(1) > 0; ) {
                    if (System.currentTimeMillis() > deadline) throw new IllegalStateException(topic + " has " + id + " of " + rows + " rows");
                    for (var record : consumer.poll(Duration.ofMillis(100))) {
                        String key = "{\"id\":" + id++ + "}";
                        if (!key.equals(record.key())) throw new IllegalStateException(topic + ": expected " + key + ", found " + record.key());
                        each.accept(record);
                    }
                }
            }
        }
    }
}
