// Prints and acknowledges records as a member of the group billing. Arguments: ADDRESSES TOPIC.
import { PassThrough } from "node:stream";
import { type MessagingClient, Nodes } from "./nodes.js";

// Processes the records of one stream until it ends.
async function consume(client: MessagingClient, topic: string): Promise<void> {
  const requests = new PassThrough({ objectMode: true });
  requests.write({ subscribe: { group: "billing", topics: [topic], text: true, maxDeliveries: 5, keepaliveMs: 1000 } });
  // The node responds every second, so three seconds of silence mean that it hangs.
  const stream = new AbortController();
  const startWatchdog = () => setTimeout(() => stream.abort(), 3000);
  let watchdog = startWatchdog();
  try {
    for await (const { records } of client.consume(requests, { signal: stream.signal })) {
      clearTimeout(watchdog); // processing may take any time
      for (const { partition, record } of records) {
        console.log(`${partition} ${record?.offset} ${record?.valueText ?? ""}`);
      }
      if (records.length > 0) requests.write({ ack: records.map(({ ackId }) => ackId) });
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
