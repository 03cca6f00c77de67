package billing;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.kafka.support.Acknowledgment;
import org.springframework.util.backoff.FixedBackOff;

/** Writes an invoice for each order: at least once, and in the order of each customer's orders. */
@SpringBootApplication
public class Billing {
    enum Mistake { NONE, COMMIT_FIRST, UNAWAITED_SEND, THREADS }

    private static final Logger log = LoggerFactory.getLogger(Billing.class);
    private final Executor pool = Executors.newFixedThreadPool(5);
    private final KafkaTemplate<String, String> kafka;
    private final Mistake mistake;

    Billing(KafkaTemplate<String, String> kafka, @Value("${MISTAKE:none}") String mistake) {
        this.kafka = kafka;
        this.mistake = Mistake.valueOf(mistake.toUpperCase().replace('-', '_'));
    }

    @KafkaListener(topics = "orders")
    void onOrders(List<ConsumerRecord<String, String>> orders, Acknowledgment offsets) {
        switch (mistake) {
            case NONE -> {
                await(orders.stream().map(this::sendInvoice).toList());
                offsets.acknowledge();
            }
            case COMMIT_FIRST -> {
                // After a crash, the group continues behind orders that have no invoice yet.
                offsets.acknowledge();
                await(orders.stream().map(this::sendInvoice).toList());
            }
            case UNAWAITED_SEND -> {
                // send() only puts an invoice into the producer's buffer, which a crash loses.
                orders.forEach(this::sendInvoice);
                offsets.acknowledge();
            }
            case THREADS -> {
                // Nothing is lost, but a customer's second order can finish before the first.
                var tasks = orders.stream().map(order -> CompletableFuture.supplyAsync(() -> sendInvoice(order), pool));
                await(tasks.toList().stream().map(CompletableFuture::join).toList());
                offsets.acknowledge();
            }
        }
    }

    private CompletableFuture<?> sendInvoice(ConsumerRecord<String, String> order) {
        log.info("billing {}", order.value());
        // This stands for the real work, such as a query for prices.
        LockSupport.parkNanos(TimeUnit.MILLISECONDS.toNanos(ThreadLocalRandom.current().nextInt(10, 30)));
        return kafka.send("invoices", order.key(), "{\"order\": " + order.value() + "}");
    }

    /** Waits until the cluster has acknowledged all sends, and throws if one has failed. */
    private void await(List<? extends CompletableFuture<?>> sends) {
        kafka.flush();
        sends.forEach(CompletableFuture::join);
    }

    /** Retries without a limit. Spring's default skips a batch after ten attempts. */
    @Bean
    static DefaultErrorHandler errorHandler() {
        return new DefaultErrorHandler(new FixedBackOff(1000, FixedBackOff.UNLIMITED_ATTEMPTS));
    }

    public static void main(String[] arguments) {
        SpringApplication.run(Billing.class, arguments);
    }
}
