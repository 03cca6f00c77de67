import static java.util.concurrent.TimeUnit.SECONDS;

import dev.ottla.v1.ConsumeRequest;
import dev.ottla.v1.ConsumeResponse;
import dev.ottla.v1.MessagingServiceGrpc.MessagingServiceBlockingV2Stub;
import dev.ottla.v1.Subscription;
import io.grpc.Status;
import io.grpc.StatusException;
import java.util.concurrent.TimeoutException;

/** Prints and acknowledges records as a member of the group billing. Arguments: ADDRESSES TOPIC. */
class Consume {
  /** The node responds every second, so three seconds of silence mean that it hangs. */
  static final int MAX_SILENCE_S = 3;

  /** Processes the records of one stream, and returns why the stream has ended. */
  static Status consume(MessagingServiceBlockingV2Stub client, String topic) throws InterruptedException {
    var subscription = Subscription.newBuilder()
        .setGroup("billing").addTopics(topic).setText(true).setMaxDeliveries(5).setKeepaliveMs(1000);
    var stream = client.consume();
    try {
      stream.write(ConsumeRequest.newBuilder().setSubscribe(subscription).build(), MAX_SILENCE_S, SECONDS);
      for (ConsumeResponse response; (response = stream.read(MAX_SILENCE_S, SECONDS)) != null; ) {
        var acks = ConsumeRequest.newBuilder();
        for (var received : response.getRecordsList()) {
          var record = received.getRecord();
          System.out.println(received.getPartition() + " " + record.getOffset() + " " + record.getValueText());
          acks.addAck(received.getAckId());
        }
        if (acks.getAckCount() > 0) {
          stream.write(acks.build(), MAX_SILENCE_S, SECONDS);
        }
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
    var nodes = new Nodes(args[0]);
    while (true) {
      nodes.failOver(consume(nodes.current(), args[1]));
    }
  }
}
