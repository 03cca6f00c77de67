// Runs slow jobs one at a time for the group jobs, until SIGTERM or Ctrl+C. Arguments: ADDRESSES TOPIC.
import { setTimeout as sleep } from "node:timers/promises";
import type { MessageInitShape } from "@bufbuild/protobuf";
import { Nodes } from "./nodes.js";
import type { AcknowledgeRequestSchema, ReceivedRecord } from "./ottla/v1/messaging_pb.js";

type Acknowledgement = MessageInitShape<typeof AcknowledgeRequestSchema>;

const GROUP = "jobs";
const WORK_MS = Number(process.env.WORK_MS ?? 0);
// If this worker dies, another one gets its job after this time. A job may take longer.
const DEADLINE_MS = 6000;

// Replace this with your own work. It must not block the event loop, which extends the deadline.
async function work({ partition, record }: ReceivedRecord): Promise<void> {
  console.log(`${partition} ${record?.offset} ${record?.valueText ?? ""}`);
  await sleep(WORK_MS);
  if (record?.valueText === "rotten") throw new Error("the fruit is rotten");
}

// Sends an ack, a nack or an extension, if necessary to several nodes.
async function acknowledge(nodes: Nodes, request: Acknowledgement): Promise<void> {
  for (let attempt = 0; attempt < 20; attempt++) {
    try {
      const { ackLost } = await nodes.current.acknowledge(request, { timeoutMs: 2000 });
      if (ackLost.length) console.error("the lease has ended, so the job may run again");
      return;
    } catch (error) {
      await nodes.failOver(error);
    }
  }
  console.error("no node has answered, so the job may run again");
}

// Does a job, and returns its ack or nack.
async function outcome(job: ReceivedRecord): Promise<Acknowledgement> {
  try {
    await work(job);
    return { group: GROUP, ack: [job.ackId] };
  } catch (error) {
    console.error(`delivery ${job.delivery} failed:`, error);
    const { name, message } = error instanceof Error ? error : new Error(String(error));
    return { group: GROUP, nack: [{ ackId: job.ackId, reason: { name, message } }] };
  }
}

// Runs a job, and extends its deadline until it ends.
async function run(nodes: Nodes, job: ReceivedRecord): Promise<void> {
  const running = outcome(job);
  // Without `ref`, the last timer does not delay the program's end.
  while (!(await Promise.race([running, sleep(DEADLINE_MS / 3, false, { ref: false })]))) {
    await acknowledge(nodes, { group: GROUP, extend: [job.ackId] });
  }
  await acknowledge(nodes, await running);
}

let isStopping = false;
for (const signal of ["SIGTERM", "SIGINT"]) process.on(signal, () => (isStopping = true));
const [addresses, topic] = process.argv.slice(2);
const nodes = new Nodes(addresses);
const pull = {
  group: GROUP,
  topics: [topic],
  text: true,
  maxDeliveries: 20,
  ackDeadlineMs: DEADLINE_MS,
  maxWaitMs: 1000, // short, so that an idle worker stops soon
};
while (!isStopping) {
  try {
    for (const job of (await nodes.current.pull(pull, { timeoutMs: 10_000 })).records) await run(nodes, job);
  } catch (error) {
    await nodes.failOver(error);
  }
}
