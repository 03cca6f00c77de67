// Publishes each line of its input, with the first word as the key. Arguments: ADDRESSES TOPIC.
import { randomUUID } from "node:crypto";
import { createInterface } from "node:readline";
import { Nodes } from "./nodes.js";

// Stores a record once. All attempts have the same id, which the cluster remembers for five minutes.
async function publish(nodes: Nodes, topic: string, record: { keyText?: string; valueText: string }) {
  const request = { topic, records: [record], requestId: randomUUID() };
  for (let attempt = 0; attempt < 50; attempt++) {
    try {
      return (await nodes.current.publish(request, { timeoutMs: 2000 })).records[0];
    } catch (error) {
      await nodes.failOver(error);
    }
  }
  throw new Error("no node has confirmed the record: it may or may not be stored");
}

const [addresses, topic] = process.argv.slice(2);
const nodes = new Nodes(addresses);
for await (const line of createInterface({ input: process.stdin })) {
  const record = { keyText: line.split(" ")[0] || undefined, valueText: line };
  const { partition, offset } = await publish(nodes, topic, record);
  console.log(`${partition} ${offset} ${line}`);
}
