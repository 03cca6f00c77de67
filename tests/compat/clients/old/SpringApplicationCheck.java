// A Spring Boot application that creates a topic, sends with KafkaTemplate and receives with @KafkaListener.
// With a transaction-id-prefix, the listener also commits its offsets in transactions.
// Usage: compile it, then `java -cp 'lib/*:.' SpringApplicationCheck BOOTSTRAP`.

import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CancellationException;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.clients.admin.NewTopic;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.SpringBootConfiguration;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.annotation.Bean;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.core.KafkaTemplate;

@SpringBootConfiguration
@EnableAutoConfiguration
public class SpringApplicationCheck {
    static final String TOPIC = "spring-orders";
    static final BlockingQueue<String> RECEIVED = new LinkedBlockingQueue<>();

    @Bean
    NewTopic topic() {
        return new NewTopic(TOPIC, 3, (short) 3);
    }

    @KafkaListener(topics = TOPIC, groupId = "spring-billing")
    void receive(String value) {
        RECEIVED.add(value);
    }

    static void expect(String expected) throws InterruptedException {
        var value = RECEIVED.poll(150, TimeUnit.SECONDS);
        if (!expected.equals(value)) {
            throw new AssertionError("got " + value + ", expected " + expected);
        }
    }

    @SuppressWarnings("unchecked")
    public static void main(String[] arguments) throws Exception {
        try (var context = SpringApplication.run(
            SpringApplicationCheck.class,
            "--spring.kafka.bootstrap-servers=" + arguments[0],
            "--spring.kafka.admin.fail-fast=true",
            "--spring.kafka.consumer.auto-offset-reset=earliest",
            "--spring.kafka.consumer.isolation-level=read_committed",
            "--spring.kafka.producer.transaction-id-prefix=spring-",
            "--spring.main.banner-mode=off",
            "--logging.level.root=off"
        )) {
            KafkaTemplate<String, String> template = context.getBean(KafkaTemplate.class);
            template.setAllowNonTransactional(true);
            for (int number = 0; number < 20; number++) {
                template.send(TOPIC, "one key", "order " + number).get();
            }
            System.out.println("PASS KafkaTemplate");
            for (int number = 0; number < 20; number++) {
                expect("order " + number);
            }
            System.out.println("PASS KafkaListener");
            try {
                template.executeInTransaction(operations -> {
                    operations.send(TOPIC, "one key", "aborted").join();
                    throw new CancellationException();
                });
            } catch (CancellationException aborted) {
                template.executeInTransaction(operations -> operations.send(TOPIC, "one key", "committed"));
            }
            expect("committed");
            System.out.println("PASS executeInTransaction");
        }
    }
}
