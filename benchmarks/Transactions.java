// The Java client's loads of benchmarks/transactions.py. It reads one command per line, and ends each output with an
// empty line. One process serves both brokers, so that it is equally warm for both.

import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Scanner;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Collectors;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.LongDeserializer;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.kstream.Produced;

public class Transactions {
    static final int WORDS_PER_LINE = 128, DISTINCT_WORDS = 1000;
    static final String VALUE = "x".repeat(1024);

    // The argument is a folder for the state of Kafka Streams.
    public static void main(String[] arguments) {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        for (var input = new Scanner(System.in); input.hasNext(); System.out.println()) {
            String command = input.next(), bootstrap = input.next(), topic = input.next();
            if (command.equals("count")) {
                countWords(bootstrap, topic, input.next(), input.nextInt(), Path.of(arguments[0]));
                continue;
            }
            int producers = input.nextInt(), records = input.nextInt();
            long intervalMs = input.nextLong(), durationMs = input.nextLong();
            var loads = new ArrayList<CompletableFuture<Void>>();
            for (int number = 0; number < producers; number++) {
                var id = topic + "-" + number;
                loads.add(CompletableFuture.runAsync(
                    () -> transact(bootstrap, topic, id, records, intervalMs, durationMs), load -> new Thread(load).start()));
            }
            loads.forEach(CompletableFuture::join);
        }
    }

    // Prints when each transaction began, when its records were acknowledged, and when its commit returned.
    static void transact(String bootstrap, String topic, String id, int records, long intervalMs, long durationMs) {
        // With the default backoffs, a short failover would measure the client.
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", bootstrap, "transactional.id", id, "batch.size", 131072,
            "retry.backoff.ms", 20, "retry.backoff.max.ms", 200, "reconnect.backoff.ms", 20, "reconnect.backoff.max.ms", 200);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            producer.initTransactions();
            int partitions = producer.partitionsFor(topic).size();
            // The first transaction opens the connections, and is not measured.
            for (long end = Long.MAX_VALUE, began = System.nanoTime(); began < end; ) {
                began = System.nanoTime();
                producer.beginTransaction();
                for (int number = 0; number < records; number++) {
                    producer.send(new ProducerRecord<>(topic, number % partitions, null, VALUE));
                }
                producer.flush();
                long flushed = System.nanoTime();
                producer.commitTransaction();
                long committed = System.nanoTime();
                if (end == Long.MAX_VALUE) {
                    end = committed + durationMs * 1_000_000;
                } else {
                    System.out.println(began / 1e9 + " " + flushed / 1e9 + " " + committed / 1e9);
                }
                LockSupport.parkNanos(began + intervalMs * 1_000_000 - committed);
            }
        }
    }

    // Prints the words per second, from the first line until a reader with read_committed has all counts.
    static void countWords(String bootstrap, String source, String sink, int lines, Path folder) {
        var builder = new StreamsBuilder();
        builder.<String, String>stream(source).flatMapValues(line -> List.of(line.split(" ")))
            .groupBy((key, word) -> word).count().toStream().to(sink, Produced.valueSerde(Serdes.Long()));
        var config = new StreamsConfig(Map.of(
            "bootstrap.servers", bootstrap, "application.id", source, "processing.guarantee", "exactly_once_v2",
            "replication.factor", 3, "state.dir", folder.toString(),
            "default.key.serde", Serdes.StringSerde.class, "default.value.serde", Serdes.StringSerde.class));
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", bootstrap, "isolation.level", "read_committed", "auto.offset.reset", "earliest");
        try (var streams = new KafkaStreams(builder.build(), config);
             var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
             var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new LongDeserializer())) {
            streams.start();
            consumer.assign(List.of(new TopicPartition(sink, 0)));
            var counts = new HashMap<String, Long>();
            var random = new Random(0);
            long began = 0, words = 0;
            // One line first, so that the start of the application is not measured.
            for (int count : List.of(1, lines)) {
                began = System.nanoTime();
                for (int number = 0; number < count; number++, words += WORDS_PER_LINE) {
                    var line = random.ints(WORDS_PER_LINE, 1_000_000, 1_000_000 + DISTINCT_WORDS)
                        .mapToObj(Integer::toString).collect(Collectors.joining(" "));
                    producer.send(new ProducerRecord<>(source, "" + number, line));
                }
                while (counts.values().stream().mapToLong(Long::longValue).sum() != words) {
                    if (System.nanoTime() - began > 180e9) {
                        throw new IllegalStateException("the counts do not add up to " + words + " after 180 s");
                    }
                    consumer.poll(Duration.ofMillis(100)).forEach(record -> counts.put(record.key(), record.value()));
                }
            }
            System.out.println(1e9 * lines * WORDS_PER_LINE / (System.nanoTime() - began));
        }
    }
}
