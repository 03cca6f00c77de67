// A Kafka Streams application with exactly_once_v2: `java -cp 'lib/*' ExactlyOnce.java KEY=VALUE...`.
// It counts the words of `lines`, in total and per second, and joins each line with its record in `authors`.
// It runs until it is killed, or until an error ends its thread.

import java.time.Duration;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.JoinWindows;
import org.apache.kafka.streams.kstream.TimeWindows;

public class ExactlyOnce {
    static final Duration WINDOW = Duration.ofSeconds(1), GRACE = Duration.ofDays(1);

    public static void main(String[] arguments) {
        var builder = new StreamsBuilder();
        var lines = builder.<String, String>stream("lines");
        var words = lines.flatMapValues(line -> List.of(line.split(" "))).groupBy((key, word) -> word);
        words.count().toStream().mapValues(count -> "" + count).to("counts");
        words.windowedBy(TimeWindows.ofSizeAndGrace(WINDOW, GRACE)).count()
            .toStream((word, count) -> word.key() + "@" + word.window().start() / 1000)
            .mapValues(count -> "" + count).to("windows");
        lines.join(
            builder.<String, String>stream("authors"),
            (line, author) -> author + ": " + line,
            JoinWindows.ofTimeDifferenceAndGrace(WINDOW, GRACE)).to("joined");
        var settings = new Properties();
        settings.put("application.id", "exactly-once");
        settings.put("processing.guarantee", "exactly_once_v2");
        settings.put("default.key.serde", Serdes.StringSerde.class);
        settings.put("default.value.serde", Serdes.StringSerde.class);
        // Without a cache, every count is in the output, so a duplicate cannot make up for a loss.
        settings.put("statestore.cache.max.bytes", 0);
        for (var argument : arguments) {
            settings.put(argument.split("=")[0], argument.split("=")[1]);
        }
        var streams = new KafkaStreams(builder.build(), settings);
        streams.setUncaughtExceptionHandler(error -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
            return null;
        });
        streams.start();
    }
}
