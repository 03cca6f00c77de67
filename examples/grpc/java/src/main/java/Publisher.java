import static java.util.concurrent.TimeUnit.SECONDS;

import dev.ottla.v1.PublishRequest;
import dev.ottla.v1.PublishResponse;
import dev.ottla.v1.PublishedRecord;
import dev.ottla.v1.Record;
import io.grpc.StatusException;
import java.util.*;
import java.util.concurrent.*;

/** Joins waiting records into one request. It sends one request at a time, which keeps their order. */
class Publisher {
  private static final int MAX_RECORDS = 1000; // in the queue, and in a request
  private static final int MAX_BYTES = 1_000_000; // in a request; a topic's default max.message.bytes is 1,048,588

  private record Pending(Record record, CompletableFuture<PublishedRecord> result) {}

  private final BlockingQueue<Pending> queue = new ArrayBlockingQueue<>(MAX_RECORDS);

  /** Runs until the program ends, so wait for the results first. Nothing else may use these nodes. */
  Publisher(Nodes nodes, String topic) {
    var sender = new Thread(() -> {
      try {
        while (true) sendBatch(nodes, topic, takeBatch());
      } catch (InterruptedException error) {
        throw new IllegalStateException("the publisher's thread was interrupted", error);
      }
    });
    sender.setDaemon(true);
    sender.start();
  }

  /**
   * Queues a record from any thread, and blocks while the queue is full. Callbacks of the result run on the publisher's
   * thread: use thenAcceptAsync for one that blocks or publishes.
   */
  CompletableFuture<PublishedRecord> publish(Record record) throws InterruptedException {
    if (record.getSerializedSize() > MAX_BYTES) {
      var message = "the record has " + record.getSerializedSize() + " bytes; the maximum is " + MAX_BYTES;
      return CompletableFuture.failedFuture(new IllegalArgumentException(message));
    }
    var result = new CompletableFuture<PublishedRecord>();
    queue.put(new Pending(record, result));
    return result;
  }

  /**
   * Returns what a node checks in a record. One invalid record fails its request, possibly after other partitions have
   * stored their records. So a request only has records that are all valid or all invalid.
   */
  private static List<Object> validity(Record record) {
    boolean hasConflict = record.hasKey() && !record.getKeyText().isEmpty();
    hasConflict |= record.hasValue() && !record.getValueText().isEmpty();
    for (var header : record.getHeadersList()) {
      var text = header.getValueTextBytes();
      hasConflict |= header.hasValue() && !text.isEmpty() && !text.equals(header.getValue());
    }
    return List.of(record.getTimestampMs(), record.hasKey() || record.hasKeyText(), hasConflict);
  }

  private List<Pending> takeBatch() throws InterruptedException {
    var batch = new ArrayList<>(List.of(queue.take()));
    var first = batch.getFirst().record;
    int size = first.getSerializedSize();
    while (batch.size() < MAX_RECORDS && !queue.isEmpty()) {
      var next = queue.element().record;
      size += next.getSerializedSize();
      if (size > MAX_BYTES || !validity(next).equals(validity(first))) break;
      batch.add(queue.remove());
    }
    return batch;
  }

  private static void sendBatch(Nodes nodes, String topic, List<Pending> batch) {
    var request = PublishRequest.newBuilder().setTopic(topic).setRequestId(UUID.randomUUID().toString());
    batch.forEach(pending -> request.addRecords(pending.record));
    try {
      var response = send(nodes, request.build());
      for (int index = 0; index < batch.size(); index++) batch.get(index).result.complete(response.getRecords(index));
    } catch (Exception error) {
      batch.forEach(pending -> pending.result.completeExceptionally(error));
    }
  }

  /** Stores a request once. All attempts have the same id, which the cluster remembers for five minutes. */
  private static PublishResponse send(Nodes nodes, PublishRequest request) throws Exception {
    for (int attempt = 0; attempt < 50; attempt++) {
      try {
        return nodes.current().withDeadlineAfter(2, SECONDS).publish(request);
      } catch (StatusException error) {
        nodes.failOver(error.getStatus(), error.getTrailers());
      }
    }
    throw new TimeoutException("no node has confirmed the record: it may or may not be stored");
  }
}
