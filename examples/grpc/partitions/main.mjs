import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import grpc from "@grpc/grpc-js";
import loader from "@grpc/proto-loader";

const { ottla } = grpc.loadPackageDefinition(
  loader.loadSync(["ottla/v1/admin.proto", "ottla/v1/log.proto"], {
    includeDirs: ["proto"], keepCase: true, longs: Number, enums: String, defaults: true,
  }),
);
const plain = grpc.credentials.createInsecure();
const call = (client, method, request) => promisify(client[method].bind(client))(request);
const opened = (stream) => {
  const messages = stream[Symbol.asyncIterator]();
  stream.on("error", () => {}); // cancelling the call also emits an error
  return Object.assign(stream, { next: async () => (await messages.next()).value });
};
const check = ({ error }) => { if (error) throw new Error(error.message); };

const topic = "from-node";
const admin = new ottla.v1.AdminService(process.argv[2] ?? "127.0.0.1:19091", plain);
const topics = [{ name: topic, partitions: 1 }];
const [created] = (await call(admin, "CreateTopics", { topics })).topics;
if (created.error?.code !== "ERROR_CODE_TOPIC_ALREADY_EXISTS") check(created);

// Returns a client for the partition's leader, to which records are produced and from which they are fetched.
async function leader() {
  const { brokers, topics } = await call(admin, "GetMetadata", { topics: [topic] });
  const found = brokers.find((each) => each.node_id === topics[0].partitions[0].leader_id);
  return new ottla.v1.LogService(`${found.host}:${found.port}`, plain);
}

let log = await leader();
const producer = await call(log, "InitProducerId", {});
let produce = opened(log.StreamProduce());
for (let sent = 0; sent < 3; ) {
  // A retry has the same sequence, so the records are appended only once.
  const records = [{ key: Buffer.from("apple"), value: Buffer.from(`number ${sent}`) }];
  const sequence = { ...producer, base_sequence: sent };
  produce.write({
    correlation_id: sent,
    request: { acks: "ACKS_ALL", partitions: [{ topic, partition: 0, records, sequence }] },
  });
  const { response } = await produce.next();
  const [answer] = response.partitions;
  if (answer.error?.retriable) {
    await sleep(answer.error.retry_after_ms);
    log = await leader();
    produce = opened(log.StreamProduce());
    continue;
  }
  check(answer);
  console.log("acknowledged at offset", answer.base_offset);
  sent++;
}
produce.end();

const queries = [{ topic, partition: 0, spec: "OFFSET_SPEC_LATEST" }];
const [latest] = (await call(log, "ListOffsets", { queries })).offsets;
check(latest);
console.log("latest offset", latest.offset);

// The server sends no more bytes than the granted credit. Return the credit after reading a message.
const fetch = opened(log.StreamFetch());
fetch.write({
  subscribe: [{ topic, partition: 0, offset: 0 }],
  form: "RECORD_FORM_PLAIN",
  credit_bytes: 1 << 20,
});
for (let next = 0; next < latest.offset; ) {
  const { partitions, credit_spent_bytes } = await fetch.next();
  for (const part of partitions) {
    check(part);
    for (const { offset, key, value } of part.records) console.log(offset, `${key}`, `${value}`);
    next = part.next_offset;
  }
  fetch.write({ credit_bytes: credit_spent_bytes });
}
fetch.cancel();
