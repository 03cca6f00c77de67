import static java.util.concurrent.TimeUnit.SECONDS;

import dev.ottla.v1.PublishRequest;
import dev.ottla.v1.PublishedRecord;
import dev.ottla.v1.Record;
import io.grpc.StatusException;
import java.util.Scanner;
import java.util.UUID;
import java.util.concurrent.TimeoutException;

/** Publishes each line of its input, with the first word as the key. Arguments: ADDRESSES TOPIC. */
class Publish {
  /** Stores a record once. All attempts have the same id, which the cluster remembers for five minutes. */
  static PublishedRecord publish(Nodes nodes, String topic, Record record) throws Exception {
    var id = UUID.randomUUID().toString();
    var request = PublishRequest.newBuilder().setTopic(topic).addRecords(record).setRequestId(id).build();
    for (int attempt = 0; attempt < 100; attempt++) {
      try {
        return nodes.current().withDeadlineAfter(2, SECONDS).publish(request).getRecords(0);
      } catch (StatusException error) {
        nodes.failOver(error.getStatus());
      }
    }
    throw new TimeoutException("no node has confirmed the record: it may or may not be stored");
  }

  public static void main(String[] args) throws Exception {
    var nodes = new Nodes(args[0]);
    for (var lines = new Scanner(System.in); lines.hasNextLine(); ) {
      var line = lines.nextLine();
      var record = Record.newBuilder().setKeyText(line.split(" ", 2)[0]).setValueText(line).build();
      var stored = publish(nodes, args[1], record);
      System.out.println(stored.getPartition() + " " + stored.getOffset() + " " + line);
    }
  }
}
