// Runs a Kafka Streams word count against any cluster: `java -cp 'lib/*' WordCount.java BOOTSTRAP [failover]`.
// Processing is at-least-once, and the state store is backed by a changelog topic.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.file.Files;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.LongDeserializer;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.streams.CloseOptions;
import org.apache.kafka.streams.CloseOptions.GroupMembershipOperation;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;

public class WordCount {
    static final int PARTITIONS = 3, WORDS = 50, LINES = 3000;
    static final long LIMIT_S = 120;

    interface Thing {
        void look() throws Exception;
    }

    final String bootstrap;
    final String run = "streams-" + System.currentTimeMillis() + ProcessHandle.current().pid();

    WordCount(String bootstrap) {
        this.bootstrap = bootstrap;
    }

    public static void main(String[] arguments) {
        var program = new WordCount(arguments[0]);
        var things = new LinkedHashMap<String, Thing>();
        if (arguments.length > 1) {
            things.put("failover: nothing is lost", program::failover);
        } else {
            things.put("a word count, and its store recovered from the changelog", program::recovery);
        }
        var failed = new boolean[1];
        things.forEach((name, thing) -> {
            try {
                thing.look();
                System.out.println("PASS " + name);
            } catch (Exception | AssertionError error) {
                failed[0] = true;
                System.out.println("FAIL " + name + ": " + error.toString().replace('\n', ' '));
                error.printStackTrace();
            }
        });
        System.exit(failed[0] ? 1 : 0);
    }

    void createTopics(String name) throws Exception {
        try (var admin = Admin.create(Map.of("bootstrap.servers", bootstrap))) {
            var topics = List.of(
                new NewTopic(name + "-lines", PARTITIONS, (short) 3), new NewTopic(name + "-counts", 1, (short) 3));
            admin.createTopics(topics).all().get(LIMIT_S, TimeUnit.SECONDS);
        }
    }

    // Starts an instance with an empty state directory, so it must restore any state from the cluster.
    KafkaStreams start(String name) throws Exception {
        var builder = new StreamsBuilder();
        builder.<String, String>stream(name + "-lines")
            .flatMapValues(line -> Arrays.asList(line.split(" ")))
            .groupBy((key, word) -> word)
            .count(Materialized.as("store"))
            .toStream()
            .to(name + "-counts", Produced.with(Serdes.String(), Serdes.Long()));
        var settings = new Properties();
        settings.put("application.id", name);
        settings.put("bootstrap.servers", bootstrap);
        settings.put("state.dir", Files.createTempDirectory("streams").toString());
        settings.put("default.key.serde", Serdes.StringSerde.class);
        settings.put("default.value.serde", Serdes.StringSerde.class);
        settings.put("commit.interval.ms", 100);
        var streams = new KafkaStreams(builder.build(), settings);
        streams.start();
        return streams;
    }

    // Each line has one of WORDS distinct words, followed by the word "all".
    void produce(String name, boolean killInTheMiddle) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            var sent = new ArrayList<Future<?>>();
            for (int number = 0; number < LINES; number++) {
                var line = "word-" + number % WORDS + " all";
                sent.add(producer.send(new ProducerRecord<>(name + "-lines", "" + number, line)));
                if (!killInTheMiddle) {
                    continue;
                }
                Thread.sleep(1);
                if (number == LINES / 3) {
                    System.out.println("KILL " + name + "-lines");
                    var answer = new BufferedReader(new InputStreamReader(System.in)).readLine();
                    if (!"killed".equals(answer)) {
                        throw new AssertionError("answer: " + answer);
                    }
                }
            }
            for (var each : sent) {
                each.get(LIMIT_S, TimeUnit.SECONDS);
            }
        }
    }

    static Map<String, Long> expected(long lines) {
        var made = new HashMap<>(Map.of("all", lines));
        for (int word = 0; word < WORDS; word++) {
            made.put("word-" + word, lines / WORDS);
        }
        return made;
    }

    // Reads until every word has reached at least its expected count, and returns the latest count of each.
    Map<String, Long> counted(String name, Map<String, Long> expected) {
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", bootstrap, "group.id", name + "-reader", "auto.offset.reset", "earliest");
        var found = new HashMap<String, Long>();
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new LongDeserializer())) {
            consumer.subscribe(List.of(name + "-counts"));
            var deadline = System.nanoTime() + LIMIT_S * 1_000_000_000;
            while (expected.entrySet().stream().anyMatch(
                each -> found.getOrDefault(each.getKey(), 0L) < each.getValue())) {
                if (System.nanoTime() > deadline) {
                    throw new AssertionError("not in time: found " + found + ", expected " + expected);
                }
                consumer.poll(Duration.ofMillis(100)).forEach(each -> found.put(each.key(), each.value()));
            }
        }
        return found;
    }

    void recovery() throws Exception {
        var name = run + "-recovery";
        createTopics(name);
        for (int instance = 1; instance <= 2; instance++) {
            var streams = start(name);
            produce(name, false);
            var expected = expected((long) instance * LINES);
            var found = counted(name, expected);
            if (!found.equals(expected)) {
                throw new AssertionError("instance " + instance + " counted " + found);
            }
            streams.close(CloseOptions.groupMembershipOperation(GroupMembershipOperation.LEAVE_GROUP));
        }
    }

    // At least once: a word may be counted again, and none may be missing.
    void failover() throws Exception {
        var name = run + "-failover";
        createTopics(name);
        try (var streams = start(name)) {
            produce(name, true);
            counted(name, expected(LINES));
        }
    }
}
