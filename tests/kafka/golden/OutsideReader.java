// Reads the records of the golden SQL with the code of Kafka, Kafka Connect and Debezium, and prints what it understood.
// Its arguments are a broker and topics.
//
// Needs io.debezium:debezium-connector-common:3.7.1.Final
// Needs org.apache.kafka:connect-json:$KAFKA:kafka-clients

import io.debezium.serde.DebeziumSerdes;
import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.internals.BuiltInPartitioner;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.*;
import org.apache.kafka.connect.data.*;
import org.apache.kafka.connect.json.JsonConverter;

class OutsideReader {
    private final JsonConverter converter = new JsonConverter();
    private final Serde<Object> keys = DebeziumSerdes.payloadJson(Object.class);
    private final Serde<Object> values = DebeziumSerdes.payloadJson(Object.class);

    public static void main(String[] arguments) {
        Map<String, Object> settings =
            Map.of("bootstrap.servers", arguments[0], "isolation.level", "read_committed", "auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            var topics = consumer.listTopics();
            var partitions = Arrays.stream(arguments).skip(1).flatMap(topic -> topics.get(topic).stream());
            consumer.assign(partitions.map(found -> new TopicPartition(found.topic(), found.partition())).toList());
            var ends = consumer.endOffsets(consumer.assignment());
            var reader = new OutsideReader();
            while (ends.entrySet().stream().anyMatch(end -> consumer.position(end.getKey()) < end.getValue())) {
                consumer.poll(Duration.ofMillis(50)).forEach(record -> reader.print(record, topics.get(record.topic()).size()));
            }
        }
    }

    private OutsideReader() {
        converter.configure(Map.of("schemas.enable", true), false);
        keys.configure(Map.of(), true);
        values.configure(Map.of(), false);
    }

    /** Prints one line: key and value as Kafka Connect sees them, then as Debezium does. */
    private void print(ConsumerRecord<byte[], byte[]> record, int partitions) {
        int expected = record.key() == null ? 0 : BuiltInPartitioner.partitionForKey(record.key(), partitions);
        if (record.partition() != expected) throw new AssertionError("expected partition " + expected + ", found " + record);
        String topic = record.topic();
        String line = "%s %s %s %s %s".formatted(topic, validated(topic, record.key()), validated(topic, record.value()),
            keys.deserializer().deserialize(topic, record.key()), values.deserializer().deserialize(topic, record.value()));
        System.out.println(line.replace('\n', ' '));
    }

    private Object validated(String topic, byte[] bytes) {
        if (bytes == null) return null;
        SchemaAndValue data = converter.toConnectData(topic, bytes);
        ConnectSchema.validateValue(data.schema(), data.value());
        return data.value();
    }
}
