import static io.grpc.Status.Code.*;
import static java.util.concurrent.TimeUnit.SECONDS;

import dev.ottla.v1.MessagingServiceGrpc;
import dev.ottla.v1.MessagingServiceGrpc.MessagingServiceBlockingV2Stub;
import io.grpc.*;
import io.grpc.stub.MetadataUtils;
import java.io.File;
import java.io.IOException;
import java.util.*;

/** The connections to all nodes. A program uses one node until it fails, and then the next. */
class Nodes {
  private static final Set<Status.Code> PERMANENT =
      Set.of(INVALID_ARGUMENT, NOT_FOUND, PERMISSION_DENIED, UNAUTHENTICATED);

  private final Queue<Channel> channels = new ArrayDeque<>();
  private long pauseMs, resumedMs;

  /** On a secure cluster, set CA_FILE and AUTHORIZATION. */
  Nodes(String addresses) throws IOException {
    var transport = InsecureChannelCredentials.create();
    var headers = new Metadata();
    if (System.getenv("CA_FILE") != null) {
      transport = TlsChannelCredentials.newBuilder().trustManager(new File(System.getenv("CA_FILE"))).build();
      headers.put(Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER), System.getenv("AUTHORIZATION"));
    }
    for (var address : addresses.split(",")) {
      channels.add(Grpc.newChannelBuilder(address, transport)
          .defaultLoadBalancingPolicy("round_robin") // for a name that resolves to several nodes
          .proxyDetector(_ -> null) // remove this to use the JVM's https.proxyHost
          .keepAliveTime(10, SECONDS)
          .keepAliveTimeout(2, SECONDS)
          .intercept(MetadataUtils.newAttachHeadersInterceptor(headers))
          .build());
    }
  }

  MessagingServiceBlockingV2Stub current() {
    return MessagingServiceGrpc.newBlockingV2Stub(channels.element());
  }

  /** Changes to the next node. Throws an error that every node would return. */
  void failOver(Status status, Metadata trailers) throws StatusException, InterruptedException {
    if (PERMANENT.contains(status.getCode())) throw status.asException();
    System.err.println(status.getCode() + ": " + status.getDescription());
    channels.add(channels.remove());
    // The pause doubles while calls fail in a row, and is at least the delay that an overloaded node asks for.
    // The jitter keeps its clients from returning together.
    pauseMs = System.currentTimeMillis() - resumedMs < 3000 ? Math.min(2 * pauseMs, 2000) : 100;
    var key = Metadata.Key.of("grpc-retry-pushback-ms", Metadata.ASCII_STRING_MARSHALLER);
    var delayMs = trailers != null && trailers.containsKey(key) ? Long.parseLong(trailers.get(key)) : 0;
    Thread.sleep(Math.round(Math.max(pauseMs, delayMs) * (1 + Math.random() / 2)));
    resumedMs = System.currentTimeMillis();
  }
}
