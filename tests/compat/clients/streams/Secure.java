// Sends one record over SASL_SSL with the Java producer, reads it with Kafka Streams and prints its value.
// Usage: `java -cp 'lib/*' Secure.java PROPERTIES TOPIC`.

import java.io.FileInputStream;
import java.util.Properties;
import java.util.concurrent.CompletableFuture;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;

public class Secure {
    public static void main(String[] arguments) throws Exception {
        var settings = new Properties();
        settings.load(new FileInputStream(arguments[0]));
        var topic = arguments[1];
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            producer.send(new ProducerRecord<>(topic, "secret")).get();
        }
        var read = new CompletableFuture<String>();
        var builder = new StreamsBuilder();
        builder.stream(topic, Consumed.with(Serdes.String(), Serdes.String())).foreach((key, value) -> read.complete(value));
        settings.put("application.id", topic);
        settings.put("state.dir", arguments[0] + ".state");
        try (var streams = new KafkaStreams(builder.build(), settings)) {
            streams.start();
            System.out.println(read.get());
        }
    }
}
