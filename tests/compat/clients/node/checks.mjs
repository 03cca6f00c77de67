// Shared code for the Node client programs: the list of checks, and the records that they send and expect back. It is
// the JavaScript version of tests/compat/clients/python/checks.py.
import assert from "node:assert/strict";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

export const PARTITIONS = 4;
export const LIMIT_MS = 30_000;
export const BIG = 900_000;
export const TOO_BIG = 1_200_000;
export const FIRST_MS = 1_600_000_000_000;
export const STEP_MS = 1_000;
export const FAILOVER = 3000;

const CODECS = ["none", "gzip", "snappy", "lz4", "zstd"];
const THINGS = {
  "idempotent producer": "idempotent",
  "transactions": "transactions",
  "group: shares and rebalances": "group",
  "commit: sync, async, given": "commit",
  "seek by timestamp": "byTimestamp",
  "list offsets": "listOffsets",
  "describe and alter configs": "configs",
  "list, describe, delete groups": "groups",
  "delete records": "deleteRecords",
  "delete topics": "deleteTopics",
  "unknown topic: made, or refused": "unknownTopic",
  "big record": "big",
  "record too large": "tooBig",
};

// Returns distinct records, numbered in order. Some have no key; all have an empty header and a repeated header.
export function records(count = 200) {
  return Array.from({ length: count }, (_, number) => ({
    key: number % 3 ? Buffer.from(`key-${number}`) : null,
    value: Buffer.from(`${number}:${"value ".repeat(number % 50)}`),
    headers: { number: [Buffer.from(`${number}`), Buffer.from("again")], empty: Buffer.alloc(0) },
    timestamp: `${FIRST_MS + number * STEP_MS}`,
  }));
}

// Returns the fields of a consumed record that the checks compare.
export function seen({ key, value, headers, timestamp }) {
  return { key, value, headers: { ...headers }, timestamp };
}

// Polls `done` until it returns true, and fails after LIMIT_MS.
export async function until(what, done) {
  const deadline = Date.now() + LIMIT_MS;
  while (!(await done())) {
    assert.ok(Date.now() < deadline, `not in time: ${what}`);
    await sleep(20);
  }
}

export function unique(client) {
  return `${client}-${Date.now()}${process.pid}`;
}

// Asks the test runner to kill the leader of partition 0, and waits for its reply on stdin.
export async function askToKillTheLeader(topic) {
  const lines = createInterface({ input: process.stdin });
  const answer = new Promise((resolve) => lines.once("line", resolve));
  console.log(`KILL ${topic}`);
  assert.equal(await answer, "killed");
  lines.close();
}

// Implements `node program BOOTSTRAP [failover]`. Prints one line per check and exits with 1 if any check failed.
export async function run(program) {
  let failed = false;
  const look = async (name, thing) => {
    try {
      await thing();
      console.log(`PASS ${name}`);
    } catch (error) {
      failed = true;
      console.log(`FAIL ${name}: ${error.name}: ${String(error.message).replaceAll("\n", " ").slice(0, 500)}`);
      console.error(error);
    }
  };
  const made = await program(process.argv[2].split(","));
  if (process.argv[3] === "failover") {
    await look("failover: once and in order", () => made.failover());
  } else {
    for (const codec of CODECS) await look(`produce and consume: ${codec}`, () => made.codec(codec));
    for (const [name, method] of Object.entries(THINGS)) await look(name, () => made[method]());
  }
  await made.close();
  process.exit(failed ? 1 : 0);
}
