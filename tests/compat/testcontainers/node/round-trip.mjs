// Starts Ottla with the Kafka module of Testcontainers, and prints a record that a group has consumed.
import { KafkaContainer } from "@testcontainers/kafka";
import { Kafka, logLevel } from "kafkajs";

const container = await new KafkaContainer("ottla:8.0.0").start();
try {
  const kafka = new Kafka({ brokers: [`${container.getHost()}:${container.getMappedPort(9093)}`], logLevel: logLevel.NOTHING });
  const [producer, consumer] = [kafka.producer(), kafka.consumer({ groupId: "billing" })];
  await producer.connect();
  await producer.send({ topic: "orders", messages: [{ value: "apple" }] });
  await consumer.subscribe({ topic: "orders", fromBeginning: true });
  const value = await new Promise((resolve) => consumer.run({ eachMessage: async ({ message }) => resolve(message.value) }));
  console.log(`consumed ${value}`);
  await Promise.all([producer.disconnect(), consumer.disconnect()]);
} finally {
  await container.stop();
}
