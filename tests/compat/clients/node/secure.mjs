// Round-trips one record over SASL_SSL and prints its value: `node secure.mjs BOOTSTRAP CA USER PASSWORD TOPIC`.
import { readFileSync } from "node:fs";
import kafkajs from "kafkajs";

const [bootstrap, ca, username, password, topic] = process.argv.slice(2);
const kafka = new kafkajs.Kafka({
  brokers: bootstrap.split(","),
  ssl: { ca: readFileSync(ca) },
  sasl: { mechanism: "scram-sha-256", username, password },
  logLevel: kafkajs.logLevel.NOTHING,
});
const producer = kafka.producer();
await producer.connect();
await producer.send({ topic, messages: [{ value: "secret" }] });
const consumer = kafka.consumer({ groupId: topic });
await consumer.subscribe({ topic, fromBeginning: true });
await consumer.run({
  eachMessage: async ({ message }) => process.stdout.write(`${message.value}\n`, () => process.exit(0)),
});
