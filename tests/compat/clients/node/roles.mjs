// Runs kafkajs in one of the roles of ../roles.py: `node roles.mjs BOOTSTRAP ROLE TOPIC [ARGUMENT]`.
import { randomUUID } from "node:crypto";
import { createInterface } from "node:readline";
import kafkajs from "kafkajs";
import lz4 from "lz4-napi";

kafkajs.CompressionCodecs[kafkajs.CompressionTypes.LZ4] = () => ({ decompress: (data) => lz4.decompressFrame(data) });

const [bootstrap, role, topic, argument] = process.argv.slice(2);
const logCreator = () => ({ log }) => console.error(JSON.stringify(log));
const kafka = new kafkajs.Kafka({ brokers: bootstrap.split(","), logCreator });
const report = (fields) => console.log(JSON.stringify(fields));

async function consume(groupId, offset) {
  const consumer = kafka.consumer({ groupId });
  if (offset) consumer.on(consumer.events.GROUP_JOIN, () => consumer.seek({ topic, partition: 0, offset }));
  consumer.on(consumer.events.CRASH, ({ payload: { error } }) => {
    // A reader may be the first group of its cluster. kafkajs then restarts until the coordinator has loaded.
    if (!(offset && error.type === "GROUP_LOAD_IN_PROGRESS")) report({ error: String(error) });
  });
  await consumer.subscribe({ topic, fromBeginning: true });
  await consumer.run({
    // With autoCommit, `seek` commits the offset, and races with the other brokers' fetchers, which look it up meanwhile.
    autoCommit: !offset,
    eachMessage: async ({ message }) => report({ offset: +message.offset, value: `${message.value}` }),
  });
}

async function serve(client, handle) {
  await client.connect();
  for await (const value of createInterface({ input: process.stdin })) {
    report(await handle(client, value).then((offset) => ({ offset, value }), (error) => ({ error: String(error) })));
  }
}

await {
  // kafkajs reads only in a group, and read_committed is its default.
  read: () => consume(randomUUID(), argument),
  consume: () => consume(argument),
  produce: () => serve(kafka.producer(), async (producer, value) => {
    await producer.send({ topic, messages: [{ value }] });
  }),
  admin: () => serve(kafka.admin(), async (admin, name) => {
    await admin.createTopics({ topics: [{ topic: name, numPartitions: 1, replicationFactor: 2 }] });
    return +(await admin.fetchTopicOffsets(topic))[0].high;
  }),
}[role]();
