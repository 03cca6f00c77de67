import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Runs Kafka's Java client in one of the roles of ../roles.py. Arguments: BOOTSTRAP ROLE TOPIC [ARGUMENT]. */
public class Roles {
    interface Operation {
        long handle(String line) throws ExecutionException, InterruptedException;
    }

    public static void main(String[] arguments) throws InterruptedException {
        var settings = new HashMap<String, Object>(Map.of("bootstrap.servers", arguments[0]));
        var partition = new TopicPartition(arguments[2], 0);
        switch (arguments[1]) {
            case "read" -> {
                settings.putAll(Map.of("isolation.level", "read_committed", "auto.offset.reset", "earliest"));
                var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
                consumer.assign(List.of(partition));
                if (Long.parseLong(arguments[3]) >= 0) consumer.seek(partition, Long.parseLong(arguments[3]));
                poll(consumer);
            }
            case "consume" -> {
                settings.putAll(Map.of("group.id", arguments[3], "auto.offset.reset", "earliest"));
                var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
                consumer.subscribe(List.of(partition.topic()));
                poll(consumer);
            }
            case "share" -> {
                settings.putAll(Map.of("group.id", arguments[3], "share.acquire.mode", arguments[4]));
                settings.putAll(Map.of("share.acknowledgement.mode", "explicit", "max.poll.records", 2));
                var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
                consumer.subscribe(List.of(partition.topic()));
                share(consumer);
            }
            case "produce" -> {
                var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
                serve(value -> producer.send(new ProducerRecord<>(partition.topic(), value)).get().offset());
            }
            case "admin" -> {
                var admin = Admin.create(settings);
                serve(name -> {
                    admin.createTopics(List.of(new NewTopic(name, 1, (short) 2))).all().get();
                    return admin.listOffsets(Map.of(partition, OffsetSpec.latest())).all().get().get(partition).offset();
                });
            }
            default -> throw new IllegalArgumentException("there is no role " + arguments[1]);
        }
    }

    static void poll(KafkaConsumer<String, String> consumer) {
        while (true) consumer.poll(Duration.ofSeconds(1)).forEach(record -> report(record.offset(), record.value()));
    }

    // The next poll returns a record again whose lock was renewed.
    static void share(KafkaShareConsumer<String, String> consumer) throws InterruptedException {
        for (int renewals = 0; ; ) {
            var records = consumer.poll(Duration.ofSeconds(1));
            for (var record : records) {
                var type = AcknowledgeType.valueOf(record.value().toUpperCase(Locale.ROOT));
                if (type == AcknowledgeType.RENEW && ++renewals > 10) type = AcknowledgeType.ACCEPT;
                consumer.acknowledge(record, type);
                for (var error : consumer.commitSync().values()) {
                    if (error.isPresent()) throw error.get();
                }
                if (type == AcknowledgeType.RENEW) {
                    Thread.sleep(500);
                    continue;
                }
                System.out.printf(
                    "{\"offset\": %d, \"value\": \"%s\", \"delivery_count\": %d, \"poll_size\": %d}%n",
                    record.offset(), record.value(), record.deliveryCount().orElseThrow(), records.count());
            }
        }
    }

    static void serve(Operation operation) throws InterruptedException {
        for (var lines = new Scanner(System.in); lines.hasNextLine(); ) {
            var line = lines.nextLine();
            try {
                report(operation.handle(line), line);
            } catch (ExecutionException error) {
                System.out.println("{\"error\": \"" + error.getCause().getClass().getSimpleName() + "\"}");
            }
        }
    }

    static void report(long offset, String value) {
        System.out.println("{\"offset\": " + offset + ", \"value\": \"" + value + "\"}");
    }
}
