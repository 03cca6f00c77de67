import static java.util.concurrent.TimeUnit.SECONDS;

import dev.ottla.v1.ConsumeRequest;
import dev.ottla.v1.ConsumeResponse;
import dev.ottla.v1.FailureReason;
import dev.ottla.v1.MessagingServiceGrpc.MessagingServiceBlockingV2Stub;
import dev.ottla.v1.Nack;
import dev.ottla.v1.ReceivedRecord;
import dev.ottla.v1.Subscription;
import io.grpc.Status;
import io.grpc.StatusException;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.TimeoutException;
import sun.misc.Signal;

/** Prints records as a member of the group billing, until SIGTERM or Ctrl+C. Arguments: ADDRESSES TOPIC. */
class Consume {
  /** The node responds every second, so three seconds of silence mean that it hangs. */
  static final int MAX_SILENCE_S = 3;
  /** How long process takes. */
  static final int WORK_MS = Integer.parseInt(System.getenv().getOrDefault("WORK_MS", "0"));

  static volatile boolean stopping;

  /** May get a record again after a crash. If it throws, it gets the record again after a delay. */
  static void process(ReceivedRecord received) throws Exception {
    var record = received.getRecord();
    System.out.println(received.getPartition() + " " + record.getOffset() + " " + record.getValueText());
    Thread.sleep(WORK_MS); // your work goes here
    if (record.getValueText().equals("rotten")) throw new IllegalArgumentException("the fruit is rotten");
  }

  /** Processes a record, and returns its ack or nack. */
  static ConsumeRequest settle(ReceivedRecord received) throws InterruptedException {
    try {
      process(received);
      return ConsumeRequest.newBuilder().addAck(received.getAckId()).build();
    } catch (InterruptedException error) {
      throw error;
    } catch (Exception error) {
      long offset = received.getRecord().getOffset();
      System.err.println("partition " + received.getPartition() + ", offset " + offset + ": " + error);
      var reason = FailureReason.newBuilder()
          .setName(error.getClass().getSimpleName()).setMessage(Objects.toString(error.getMessage(), ""));
      var nack = Nack.newBuilder().setAckId(received.getAckId()).setReason(reason);
      return ConsumeRequest.newBuilder().addNack(nack).build();
    }
  }

  /** Processes the records of one stream, and returns why the stream has ended. */
  static Status consume(MessagingServiceBlockingV2Stub client, String topic) throws InterruptedException {
    var subscription = Subscription.newBuilder()
        .setGroup("billing").addTopics(topic).setText(true).setMaxDeliveries(20).setKeepaliveMs(1000);
    var stream = client.consume();
    try {
      stream.write(ConsumeRequest.newBuilder().setSubscribe(subscription).build(), MAX_SILENCE_S, SECONDS);
      for (ConsumeResponse response; (response = stream.read(MAX_SILENCE_S, SECONDS)) != null; ) {
        // After a drain, the node sends no new records, and ends the stream when it has committed the others.
        // Keepalives bring an idle worker here every second.
        if (response.getLeaving() || stopping) {
          stream.write(ConsumeRequest.newBuilder().setDrain(true).build(), MAX_SILENCE_S, SECONDS);
        }
        for (var received : response.getRecordsList()) stream.write(settle(received), MAX_SILENCE_S, SECONDS);
      }
      return Status.OK.withDescription("the node is shutting down");
    } catch (StatusException error) {
      return error.getStatus();
    } catch (TimeoutException error) {
      return Status.DEADLINE_EXCEEDED.withDescription("the node does not respond");
    } finally {
      stream.cancel("changing to another node", null);
    }
  }

  public static void main(String[] args) throws Exception {
    // With a shutdown hook instead, the exit status of a clean stop would be 143.
    for (var name : List.of("TERM", "INT")) Signal.handle(new Signal(name), _ -> stopping = true);
    var nodes = new Nodes(args[0]);
    while (!stopping) {
      var status = consume(nodes.current(), args[1]);
      if (stopping && status.isOk()) return;
      nodes.failOver(status, null);
    }
  }
}
