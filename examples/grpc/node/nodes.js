// The connections to all nodes. A program uses one node until it fails, and then the next.
import { readFileSync } from "node:fs";
import { isIP } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { checkServerIdentity } from "node:tls";
import grpc from "@grpc/grpc-js";
import loader from "@grpc/proto-loader";

const includeDirs = [`${import.meta.dirname}/../../../proto`];
const definition = loader.loadSync("ottla/v1/messaging.proto", { includeDirs, defaults: true, longs: String });
const { MessagingService } = grpc.loadPackageDefinition(definition).ottla.v1;

const OPTIONS = {
  // For a name that resolves to several nodes.
  "grpc.service_config": JSON.stringify({ loadBalancingConfig: [{ round_robin: {} }] }),
  "grpc.enable_http_proxy": 0, // remove this to use https_proxy
  "grpc.keepalive_time_ms": 10_000,
  "grpc.keepalive_timeout_ms": 2000,
};
const PERMANENT = ["INVALID_ARGUMENT", "NOT_FOUND", "PERMISSION_DENIED", "UNAUTHENTICATED"];

// On a secure cluster, set CA_FILE and AUTHORIZATION.
function connect(address) {
  const { CA_FILE, AUTHORIZATION } = process.env;
  if (!CA_FILE) return new MessagingService(address, grpc.credentials.createInsecure(), OPTIONS);
  const headers = new grpc.Metadata();
  headers.set("authorization", AUTHORIZATION);
  const login = grpc.credentials.createFromMetadataGenerator((_, reply) => reply(null, headers));
  // grpc-js sends the host as TLS's server name, for which Node refuses an IP address. So an IP address gets a
  // placeholder as its name, and the certificate is still checked against the address.
  const host = address.replace(/:\d+$/, "").replace(/^\[|\]$/g, "");
  const name = isIP(host) ? { "grpc.ssl_target_name_override": "ottla.invalid" } : {};
  const check = isIP(host) ? { checkServerIdentity: (_, certificate) => checkServerIdentity(host, certificate) } : {};
  const tls = grpc.credentials.createSsl(readFileSync(CA_FILE), null, null, check);
  return new MessagingService(address, tls.compose(login), { ...OPTIONS, ...name });
}

export class Nodes {
  #clients;
  #pauseMs = 0;
  #resumedMs = 0;

  constructor(addresses) {
    this.#clients = addresses.split(",").map(connect);
  }

  get current() {
    return this.#clients[0];
  }

  // Changes to the next node. Throws an error that every node would return, or that is not from gRPC.
  async failOver(error) {
    if (error) {
      const status = grpc.status[error.code];
      if (!status || PERMANENT.includes(status)) throw error;
      console.error(error.message);
    }
    this.#clients.push(this.#clients.shift());
    // The pause doubles while calls fail in a row, and is at least the delay that an overloaded node asks for.
    // The jitter keeps its clients from returning together.
    this.#pauseMs = Date.now() - this.#resumedMs < 3000 ? Math.min(2 * this.#pauseMs, 2000) : 100;
    const delayMs = Number(error?.metadata?.get("grpc-retry-pushback-ms")[0] ?? 0);
    await sleep(Math.max(this.#pauseMs, delayMs) * (1 + Math.random() / 2));
    this.#resumedMs = Date.now();
  }
}
