import dev.ottla.v1.Record;
import java.util.Scanner;
import java.util.concurrent.CompletableFuture;

/** Publishes each line of its input, with the first word as the key. Arguments: ADDRESSES TOPIC. */
class Publish {
  public static void main(String[] args) throws Exception {
    var publisher = new Publisher(new Nodes(args[0]), args[1]);
    var allConfirmed = CompletableFuture.completedFuture(true);
    for (var lines = new Scanner(System.in); lines.hasNextLine(); ) {
      var line = lines.nextLine();
      var builder = Record.newBuilder().setValueText(line);
      var key = line.split(" ", 2)[0];
      if (!key.isEmpty()) builder.setKeyText(key);
      var record = builder.build();
      // The loop does not wait for the result, so that lines can share a request.
      var confirmed = publisher.publish(record).handle((stored, error) -> {
        if (error != null) System.err.printf("not confirmed: %.40s: %s%n", line, error.getMessage());
        else System.out.println(stored.getPartition() + " " + stored.getOffset() + " " + line);
        return error == null;
      });
      allConfirmed = allConfirmed.thenCombine(confirmed, Boolean::logicalAnd);
    }
    System.exit(allConfirmed.join() ? 0 : 1);
  }
}
