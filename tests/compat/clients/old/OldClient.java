// Produces, consumes in a group and administers with the API that all Java clients since 2.1 have.
// Usage: `java -cp 'lib/*' OldClient.java BOOTSTRAP`. It prints one line per passed check, and stops at a failure.

import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import org.apache.kafka.clients.admin.AdminClient;
import org.apache.kafka.clients.admin.NewPartitions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.UnknownTopicOrPartitionException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class OldClient {
    static final long LIMIT_S = 150, FIRST_MS = System.currentTimeMillis();
    static final String TOPIC = "old-java-" + System.nanoTime(), GROUP = TOPIC + "-group";
    static final TopicPartition PARTITION = new TopicPartition(TOPIC, 0);
    static final List<String> SENT = new ArrayList<>();
    static String bootstrap;

    public static void main(String[] arguments) throws Exception {
        bootstrap = arguments[0];
        try (var admin = AdminClient.create(settings(Map.of()))) {
            createTopic(admin);
            System.out.println("PASS create a topic");
            for (var codec : List.of("none", "gzip", "snappy", "lz4", "zstd")) {
                produce(codec);
            }
            System.out.println("PASS produce");
            consume(admin);
            System.out.println("PASS consume in a group");
            administer(admin);
            System.out.println("PASS administer");
            transactions(admin);
            System.out.println("PASS transactions");
        }
    }

    static Map<String, Object> settings(Map<String, Object> changes) {
        var settings = new HashMap<>(changes);
        settings.put("bootstrap.servers", bootstrap);
        return settings;
    }

    static void same(Object actual, Object expected) {
        if (!actual.equals(expected)) {
            throw new AssertionError(String.format("got %.200s, expected %.200s", actual, expected));
        }
    }

    // A request may go to any broker, which may learn of a change a moment later.
    static void waitFor(String what, Callable<Boolean> condition) throws Exception {
        var deadline = System.nanoTime() + LIMIT_S * 1_000_000_000;
        while (System.nanoTime() < deadline) {
            try {
                if (condition.call()) {
                    return;
                }
            } catch (ExecutionException error) {
                same(error.getCause().getClass(), UnknownTopicOrPartitionException.class);
            }
            Thread.sleep(20);
        }
        throw new AssertionError("not in time: " + what);
    }

    static void createTopic(AdminClient admin) throws Exception {
        same(admin.describeCluster().nodes().get().size(), 3);
        var topic = new NewTopic(TOPIC, 1, (short) 3).configs(Map.of("retention.ms", "3600000"));
        admin.createTopics(List.of(topic)).all().get();
        var resource = new ConfigResource(ConfigResource.Type.TOPIC, TOPIC);
        waitFor("the setting", () -> admin.describeConfigs(List.of(resource)).all().get()
            .get(resource).get("retention.ms").value().equals("3600000"));
    }

    static void produce(String codec) throws Exception {
        var settings = settings(Map.of("compression.type", codec, "enable.idempotence", true, "batch.size", 200));
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            var deliveries = new ArrayList<Future<RecordMetadata>>();
            for (int number = 0; number < 20; number++) {
                var record = new ProducerRecord<>(TOPIC, 0, FIRST_MS + SENT.size(), codec, "value " + number);
                record.headers().add("codec", codec.getBytes());
                SENT.add(codec + " " + record.value() + " " + codec + " " + record.timestamp());
                deliveries.add(producer.send(record));
            }
            for (var delivery : deliveries) {
                delivery.get();
            }
        }
    }

    // Two members in turn read half of the records each: the second continues at the commit of the first.
    static void consume(AdminClient admin) throws Exception {
        var settings = settings(Map.of(
            "group.id", GROUP, "auto.offset.reset", "earliest", "enable.auto.commit", false, "max.poll.records", 1));
        var received = new ArrayList<String>();
        for (int count : List.of(SENT.size() / 2, SENT.size())) {
            try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
                consumer.subscribe(List.of(TOPIC));
                var deadline = System.nanoTime() + LIMIT_S * 1_000_000_000;
                while (received.size() < count && System.nanoTime() < deadline) {
                    for (var record : consumer.poll(Duration.ofMillis(200))) {
                        var header = new String(record.headers().lastHeader("codec").value());
                        received.add(record.key() + " " + record.value() + " " + header + " " + record.timestamp());
                    }
                }
                same(received, SENT.subList(0, count));
                consumer.commitSync();
                same(consumer.offsetsForTimes(Map.of(PARTITION, FIRST_MS + 30)).get(PARTITION).offset(), 30L);
                same(admin.describeConsumerGroups(List.of(GROUP)).all().get().get(GROUP).members().size(), 1);
            }
        }
    }

    // Every second transaction aborts, so the partition ends with an aborted record and its marker.
    static void transactions(AdminClient admin) throws Exception {
        var name = TOPIC + "-transactions";
        var partition = new TopicPartition(name, 0);
        admin.createTopics(List.of(new NewTopic(name, 1, (short) 3))).all().get();
        var settings = settings(Map.of(
            "transactional.id", name, "group.id", name, "isolation.level", "read_committed", "enable.auto.commit", false));
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
             var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            // Releases before 2.5 take only a group's id, and releases since 4.0 only its metadata.
            Object group;
            try {
                group = KafkaConsumer.class.getMethod("groupMetadata").invoke(consumer);
            } catch (NoSuchMethodException error) {
                group = name;
            }
            var sendOffsets = KafkaProducer.class.getMethod("sendOffsetsToTransaction", Map.class, group.getClass());
            producer.initTransactions();
            for (int number = 0; number < 4; number++) {
                producer.beginTransaction();
                producer.send(new ProducerRecord<>(name, "" + number)).get();
                sendOffsets.invoke(producer, Map.of(partition, new OffsetAndMetadata(number)), group);
                if (number % 2 == 0) {
                    producer.commitTransaction();
                } else {
                    producer.abortTransaction();
                }
            }
            var received = new ArrayList<String>();
            consumer.assign(List.of(partition));
            consumer.seek(partition, 0);
            waitFor("the end of the partition", () -> {
                consumer.poll(Duration.ofMillis(100)).forEach(record -> received.add(record.value()));
                return consumer.position(partition) == 8;
            });
            same(received, List.of("0", "2"));
            same(admin.listConsumerGroupOffsets(name).partitionsToOffsetAndMetadata().get().get(partition).offset(), 2L);
        }
    }

    static void administer(AdminClient admin) throws Exception {
        same(admin.listConsumerGroups().all().get().stream().anyMatch(group -> group.groupId().equals(GROUP)), true);
        var offsets = admin.listConsumerGroupOffsets(GROUP).partitionsToOffsetAndMetadata().get();
        same(offsets.get(PARTITION).offset(), (long) SENT.size());
        admin.deleteConsumerGroups(List.of(GROUP)).all().get();
        var deletion = admin.deleteRecords(Map.of(PARTITION, RecordsToDelete.beforeOffset(60)));
        same(deletion.lowWatermarks().get(PARTITION).get().lowWatermark(), 60L);
        admin.createPartitions(Map.of(TOPIC, NewPartitions.increaseTo(2))).all().get();
        try (var consumer = new KafkaConsumer<>(settings(Map.of()), new StringDeserializer(), new StringDeserializer())) {
            waitFor("the new partition", () -> consumer.listTopics().getOrDefault(TOPIC, List.of()).size() == 2);
        }
        admin.deleteTopics(List.of(TOPIC)).all().get();
        waitFor("the deletion", () -> !admin.listTopics().names().get().contains(TOPIC));
    }
}
