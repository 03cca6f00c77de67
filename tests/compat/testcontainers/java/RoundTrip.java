import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.testcontainers.service.connection.ServiceConnection;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.kafka.core.KafkaTemplate;
import org.testcontainers.kafka.ConfluentKafkaContainer;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

/** Starts Ottla with the class that the argument names, and prints a record that a group has consumed. */
@Configuration(proxyBeanMethods = false)
@EnableAutoConfiguration
public class RoundTrip {
    static final DockerImageName AS_CONFLUENT =
        DockerImageName.parse("ottla:8.0.0").asCompatibleSubstituteFor("confluentinc/cp-kafka");

    @Bean
    @ServiceConnection
    static KafkaContainer apache() {
        return new KafkaContainer(DockerImageName.parse("ottla").asCompatibleSubstituteFor("apache/kafka"));
    }

    @SuppressWarnings({"deprecation", "unchecked"})
    public static void main(String[] arguments) throws Exception {
        switch (arguments[0]) {
            case "spring" -> {
                try (var context = SpringApplication.run(RoundTrip.class)) {
                    context.getBean(KafkaTemplate.class).send("orders", "apple").get();
                    consume(context.getBean(KafkaContainer.class).getBootstrapServers());
                }
            }
            case "apache" -> {
                try (var container = apache()) {
                    container.start();
                    produceAndConsume(container.getBootstrapServers());
                }
            }
            case "confluent" -> {
                try (var container = new ConfluentKafkaContainer(AS_CONFLUENT)) {
                    container.start();
                    produceAndConsume(container.getBootstrapServers());
                }
            }
            case "deprecated" -> {
                try (var container = new org.testcontainers.containers.KafkaContainer(AS_CONFLUENT)) {
                    container.start();
                    produceAndConsume(container.getBootstrapServers());
                }
            }
            default -> throw new IllegalArgumentException(arguments[0]);
        }
    }

    static void produceAndConsume(String bootstrap) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            producer.send(new ProducerRecord<>("orders", "apple")).get();
        }
        consume(bootstrap);
    }

    static void consume(String bootstrap) {
        Map<String, Object> settings =
            Map.of("bootstrap.servers", bootstrap, "group.id", "billing", "auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of("orders"));
            consumer.poll(Duration.ofMinutes(1)).forEach(record -> System.out.println("consumed " + record.value()));
        }
    }
}
