// Publishes each line of its input, with the first word as the key. Arguments: ADDRESSES TOPIC.
import { createInterface } from "node:readline";
import { Nodes } from "./nodes.js";
import { Publisher } from "./publisher.js";

const [addresses, topic] = process.argv.slice(2);
const publisher = new Publisher(new Nodes(addresses), topic);

async function publishLine(line) {
  try {
    const record = { keyText: line.split(" ")[0] || undefined, valueText: line };
    const { partition, offset } = await publisher.publish(record);
    console.log(`${partition} ${offset} ${line}`);
  } catch (error) {
    console.error(`not confirmed: ${line.slice(0, 40)}: ${error.message}`);
    process.exitCode = 1;
  }
}

// Lines can share a request, because the loop waits only after 1,000 of them. That keeps the queue from filling up.
const results = [];
for await (const line of createInterface({ input: process.stdin })) {
  if (results.push(publishLine(line)) === 1000) await Promise.all(results.splice(0));
}
