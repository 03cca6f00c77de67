// Publishes each line of its input, with the first word as the key. Arguments: ADDRESSES TOPIC.
import { randomUUID } from "node:crypto";
import { createInterface } from "node:readline";
import { promisify } from "node:util";
import { Nodes } from "./nodes.js";

// Stores a record once. All attempts have the same id, which the cluster remembers for five minutes.
async function publish(nodes, topic, record) {
  const request = { topic, records: [record], requestId: randomUUID() };
  for (let attempt = 0; attempt < 100; attempt++) {
    try {
      const send = promisify(nodes.current.Publish).bind(nodes.current);
      return (await send(request, { deadline: Date.now() + 2000 })).records[0];
    } catch (error) {
      await nodes.failOver(error);
    }
  }
  throw new Error("no node has confirmed the record: it may or may not be stored");
}

const [addresses, topic] = process.argv.slice(2);
const nodes = new Nodes(addresses);
for await (const line of createInterface({ input: process.stdin })) {
  const { partition, offset } = await publish(nodes, topic, { keyText: line.split(" ")[0], valueText: line });
  console.log(`${partition} ${offset} ${line}`);
}
