import java.io.FileReader;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Scanner;
import java.util.zip.CRC32;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** Answers each command of readers.py with one line. Arguments: a properties file, and a topic. */
public class Reader {
    public static void main(String[] arguments) throws Exception {
        var settings = new Properties();
        settings.load(new FileReader(arguments[0]));
        var partition = new TopicPartition(arguments[1], 0);
        var commands = new Scanner(System.in);
        try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            while (commands.hasNext()) {
                switch (commands.next()) {
                    case "subscribe" -> consumer.subscribe(List.of(partition.topic()));
                    case "commit-and-leave" -> {
                        consumer.commitSync();
                        consumer.close();
                    }
                    case "seek" -> {
                        consumer.assign(List.of(partition));
                        consumer.seek(partition, commands.nextLong());
                    }
                    case "offset-for-time" -> {
                        var offsets = consumer.offsetsForTimes(Map.of(partition, commands.nextLong()));
                        System.out.print(offsets.get(partition).offset());
                    }
                    case "poll" -> {
                        for (var record : consumer.poll(Duration.ofMillis(commands.nextLong()))) {
                            var checksum = new CRC32();
                            checksum.update(record.value());
                            System.out.print(record.offset() + " " + checksum.getValue());
                        }
                    }
                    default -> throw new IllegalArgumentException("unknown command");
                }
                System.out.println();
            }
        }
    }
}
