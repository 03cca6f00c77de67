// Prints and acknowledges records as a member of the group billing. Arguments: ADDRESSES TOPIC.
import { PassThrough } from "node:stream";
import { type MessagingClient, Nodes } from "./nodes.js";

// Replace this with your own work.
async function work(partition: number, offset?: bigint, text = ""): Promise<void> {
  console.log(`${partition} ${offset} ${text}`);
  if (text === "rotten") throw new Error("the fruit is rotten");
}

// Processes the records of one stream until it ends.
async function consume(client: MessagingClient, topic: string): Promise<void> {
  const requests = new PassThrough({ objectMode: true });
  requests.write({ subscribe: { group: "billing", topics: [topic], text: true, maxDeliveries: 20, keepaliveMs: 1000 } });
  // The node responds every second, so three seconds of silence mean that it hangs.
  const stream = new AbortController();
  const startWatchdog = () => setTimeout(() => stream.abort(), 3000);
  let watchdog = startWatchdog();
  try {
    for await (const { records } of client.consume(requests, { signal: stream.signal })) {
      clearTimeout(watchdog); // processing may take any time
      for (const { partition, record, ackId } of records) {
        try {
          await work(partition, record?.offset, record?.valueText);
          requests.write({ ack: [ackId] });
        } catch (error) {
          const { name, message } = error instanceof Error ? error : new Error(String(error));
          requests.write({ nack: [{ ackId, reason: { name, message } }] });
        }
      }
      watchdog = startWatchdog();
    }
  } finally {
    clearTimeout(watchdog);
    requests.end();
  }
}

const [addresses, topic] = process.argv.slice(2);
const nodes = new Nodes(addresses);
for (;;) {
  try {
    await consume(nodes.current, topic);
    await nodes.failOver(); // the node is shutting down
  } catch (error) {
    await nodes.failOver(error);
  }
}
