// Joins waiting records into one request. It sends one request at a time, which keeps their order.
import { randomUUID } from "node:crypto";
import { promisify } from "node:util";

const MAX_QUEUED = 10_000;
const MAX_RECORDS = 1000; // in a request
const MAX_BYTES = 1_000_000; // in a request; a topic's default max.message.bytes is 1,048,588

// Returns what a node checks in a record. One invalid record fails its request, possibly after other partitions have
// stored their records. So a request only has records that are all valid or all invalid.
function validity({ timestampMs, key, keyText, value, valueText, headers }) {
  const differs = (header) => header.value && header.valueText && !header.value.equals(Buffer.from(header.valueText));
  const hasConflict = Boolean((key && keyText) || (value && valueText)) || headers.some(differs);
  return [timestampMs, (key ?? keyText) !== undefined, hasConflict].join();
}

export class Publisher {
  #nodes;
  #topic;
  #queue = [];
  #sending = false;

  // Nothing else may use these nodes.
  constructor(nodes, topic) {
    this.#nodes = nodes;
    this.#topic = topic;
  }

  // Resolves to the record's partition and offset. Rejects at once while the queue is full.
  async publish(record) {
    if (this.#queue.length >= MAX_QUEUED) throw new Error(`${MAX_QUEUED} records are waiting: try again later`);
    const { requestSerialize, requestDeserialize } = this.#nodes.current.Publish;
    const encoded = requestSerialize({ records: [record] });
    const size = encoded.length;
    if (size > MAX_BYTES) throw new Error(`the record has ${size} bytes; the maximum is ${MAX_BYTES}`);
    // A repeated request must be the same, even if the caller changes its record.
    const [copy] = requestDeserialize(encoded).records;
    return new Promise((resolve, reject) => {
      this.#queue.push({ record: copy, size, resolve, reject });
      if (!this.#sending) this.#sendQueue();
    });
  }

  async #sendQueue() {
    this.#sending = true;
    while (this.#queue.length > 0) {
      const batch = this.#takeBatch();
      try {
        const response = await this.#send(batch.map(({ record }) => record));
        batch.forEach(({ resolve }, index) => resolve(response.records[index]));
      } catch (error) {
        batch.forEach(({ reject }) => reject(error));
      }
    }
    this.#sending = false;
  }

  #takeBatch() {
    const first = validity(this.#queue[0].record);
    let count = 0;
    let bytes = 0;
    for (const { record, size } of this.#queue) {
      bytes += size;
      if (count === MAX_RECORDS || bytes > MAX_BYTES || validity(record) !== first) break;
      count++;
    }
    return this.#queue.splice(0, count);
  }

  // Stores the records once. All attempts have the same id, which the cluster remembers for five minutes.
  async #send(records) {
    const request = { topic: this.#topic, records, requestId: randomUUID() };
    for (let attempt = 0; attempt < 50; attempt++) {
      try {
        const client = this.#nodes.current;
        return await promisify(client.Publish).call(client, request, { deadline: Date.now() + 2000 });
      } catch (error) {
        await this.#nodes.failOver(error);
      }
    }
    throw new Error("no node has confirmed the record: it may or may not be stored");
  }
}
