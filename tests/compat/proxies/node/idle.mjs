// A client built only from proto/: node idle.mjs BOOTSTRAP SECONDS. It sends no records for SECONDS, then checks that
// a new record still travels over the streams that it opened earlier.

import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import grpc from "@grpc/grpc-js";
import loader from "@grpc/proto-loader";

const { ottla } = grpc.loadPackageDefinition(
  loader.loadSync(["ottla/v1/admin.proto", "ottla/v1/log.proto"], {
    includeDirs: ["proto"], keepCase: true, longs: Number, enums: String, defaults: true,
  }),
);
const [bootstrap, seconds] = process.argv.slice(2);
const plain = grpc.credentials.createInsecure();
const call = (client, method, request) => promisify(client[method].bind(client))(request);
const check = ({ error }) => { if (error) throw new Error(error.message); };
const topic = `silent-node-${process.pid}`;
const LINES = 20, LINE = "x".repeat(100_000);

const admin = new ottla.v1.AdminService(bootstrap, plain);
check((await call(admin, "CreateTopics", { topics: [{ name: topic, partitions: 1 }] })).topics[0]);
const { brokers, topics } = await call(admin, "GetMetadata", { topics: [topic] });
const leader = brokers.find((each) => each.node_id === topics[0].partitions[0].leader_id);
const log = new ottla.v1.LogService(`${leader.host}:${leader.port}`, plain);

const produce = log.StreamProduce();
const answers = produce[Symbol.asyncIterator]();
// Resends the request on a retriable error: the leader may not know the new topic yet.
async function ask(request) {
  produce.write({ request });
  const [answer] = (await answers.next()).value.response.partitions;
  if (answer?.error?.retriable) {
    await sleep(answer.error.retry_after_ms);
    await ask(request);
  } else if (answer) {
    check(answer);
  }
}
const send = (value) =>
  ask({ acks: "ACKS_ALL", partitions: [{ topic, partition: 0, records: [{ value: Buffer.from(value) }] }] });

const fetch = log.StreamFetch();
const messages = fetch[Symbol.asyncIterator]();
async function read(count) {
  const values = [];
  while (values.length < count) {
    const { value } = await messages.next();
    for (const part of value.partitions) {
      check(part);
      values.push(...part.records.map((each) => `${each.value}`));
    }
    fetch.write({ credit_bytes: value.credit_spent_bytes });
  }
  return values;
}

try {
  for (let number = 0; number < LINES; number++) await send(LINE);
  fetch.write({
    subscribe: [{ topic, partition: 0, offset: 0 }], form: "RECORD_FORM_PLAIN", credit_bytes: 1 << 20,
  });
  if ((await read(LINES)).some((value) => value !== LINE)) throw new Error("other records came");
  const later = read(1);
  // Send empty requests, which get empty responses, so that no proxy closes the produce stream as idle.
  for (let second = 0; second < seconds; second += 5) {
    await ask({});
    await sleep(5000);
  }
  await send("after the silence");
  const [found] = await later;
  if (found !== "after the silence") throw new Error(`found ${found}`);
  console.log("PASS goes on after a silence");
  process.exit(0);
} catch (error) {
  console.log(`FAIL ${error}`);
  process.exit(1);
}
