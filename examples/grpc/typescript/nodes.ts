// The connections to all nodes. A program uses one node until it fails, and then the next.
import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { type Client, Code, ConnectError, createClient, type Interceptor } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { MessagingService } from "./ottla/v1/messaging_pb.js";

export type MessagingClient = Client<typeof MessagingService>;

const PERMANENT = [Code.InvalidArgument, Code.NotFound, Code.PermissionDenied, Code.Unauthenticated];

// On a secure cluster, set CA_FILE and AUTHORIZATION.
function connect(address: string): MessagingClient {
  const { CA_FILE, AUTHORIZATION = "" } = process.env;
  const login: Interceptor = (next) => (request) => {
    request.header.set("authorization", AUTHORIZATION);
    return next(request);
  };
  const target = CA_FILE
    ? { baseUrl: `https://${address}`, nodeOptions: { ca: readFileSync(CA_FILE) }, interceptors: [login] }
    : { baseUrl: `http://${address}` };
  return createClient(MessagingService, createGrpcTransport({ ...target, pingIntervalMs: 10_000, pingTimeoutMs: 2000 }));
}

export class Nodes {
  readonly #clients: MessagingClient[];
  #current = 0;
  #pauseMs = 0;
  #resumedMs = 0;

  constructor(addresses: string) {
    this.#clients = addresses.split(",").map(connect);
  }

  get current(): MessagingClient {
    return this.#clients[this.#current];
  }

  // Changes to the next node. Throws an error that every node would return, or that is not from Connect.
  async failOver(error?: unknown): Promise<void> {
    if (error) {
      if (!(error instanceof ConnectError) || PERMANENT.includes(error.code)) throw error;
      console.error(error.message);
    }
    this.#current = (this.#current + 1) % this.#clients.length;
    // The pause doubles while calls fail in a row, and is at least the delay that an overloaded node asks for.
    // The jitter keeps its clients from returning together.
    this.#pauseMs = Date.now() - this.#resumedMs < 3000 ? Math.min(2 * this.#pauseMs, 2000) : 100;
    const delayMs = Number((error as ConnectError | undefined)?.metadata.get("grpc-retry-pushback-ms") ?? 0);
    await sleep(Math.max(this.#pauseMs, delayMs) * (1 + Math.random() / 2));
    this.#resumedMs = Date.now();
  }
}
