// Publishes with Connect's own client: node publish.mjs http://HOST:PORT TOPIC. Reads the schema from ./ottla.binpb.
import { readFileSync } from "node:fs";
import { createFileRegistry, fromBinary } from "@bufbuild/protobuf";
import { FileDescriptorSetSchema } from "@bufbuild/protobuf/wkt";
import { Code, ConnectError, createClient } from "@connectrpc/connect";
import { compressionGzip, createConnectTransport } from "@connectrpc/connect-node";

const [baseUrl, topic] = process.argv.slice(2);
const files = createFileRegistry(fromBinary(FileDescriptorSetSchema, readFileSync("ottla.binpb")));
const errorInfo = files.getMessage("google.rpc.ErrorInfo");

for (const useBinaryFormat of [true, false]) {
  for (const sendCompression of [compressionGzip, undefined]) {
    const options = { baseUrl, httpVersion: "1.1", useBinaryFormat, sendCompression, compressMinBytes: 0 };
    const transport = createConnectTransport(options);
    const client = createClient(files.getService("ottla.v1.MessagingService"), transport);
    const records = [{ keyText: "apple", valueText: "hello" }];
    const answer = await client.publish({ topic, records }, { timeoutMs: 60_000 });
    console.log("offset", `${answer.records[0].offset}`);
    try {
      await client.publish({ topic: "nowhere", records });
    } catch (error) {
      const [info] = ConnectError.from(error).findDetails(errorInfo);
      console.log(Code[error.code], info.reason);
    }
  }
}
