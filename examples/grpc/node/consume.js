// Processes records as a member of the group billing, until SIGTERM or Ctrl+C. Arguments: ADDRESSES TOPIC.
import { setTimeout as sleep } from "node:timers/promises";
import { Nodes } from "./nodes.js";

const WORK_MS = Number(process.env.WORK_MS ?? 0);

let stopping = false;

// Replace this with your own work.
async function work({ partition, record }) {
  console.log(`${partition} ${record.offset} ${record.valueText ?? ""}`);
  await sleep(WORK_MS);
  if (record.valueText === "rotten") throw new Error("the fruit is rotten");
}

// Processes the records of one stream until it ends.
async function consume(client, topic) {
  const stream = client.Consume();
  stream.write({ subscribe: { group: "billing", topics: [topic], text: true, maxDeliveries: 20, keepaliveMs: 1000 } });
  // The node responds every second, so three seconds of silence mean that it hangs.
  const startWatchdog = () => setTimeout(() => stream.cancel(), 3000);
  let watchdog = startWatchdog();
  try {
    for await (const { records, leaving } of stream) {
      clearTimeout(watchdog); // processing may take any time
      // The node then sends no more records, and ends the stream when the others are acked or nacked.
      if (leaving || stopping) stream.write({ drain: true });
      for (const received of records) {
        try {
          await work(received);
          stream.write({ ack: [received.ackId] });
        } catch (error) {
          console.error(`delivery ${received.delivery} failed: ${error}`);
          const reason = { name: error.name, message: error.message?.toWellFormed() };
          stream.write({ nack: [{ ackId: received.ackId, reason }] });
        }
      }
      watchdog = startWatchdog();
    }
  } finally {
    clearTimeout(watchdog);
  }
}

for (const signal of ["SIGTERM", "SIGINT"]) process.once(signal, () => (stopping = true));
const [addresses, topic] = process.argv.slice(2);
const nodes = new Nodes(addresses);
while (!stopping) {
  try {
    await consume(nodes.current, topic);
    await nodes.failOver(); // the node or this program is shutting down
  } catch (error) {
    await nodes.failOver(error);
  }
}
