// Says how long a topic keeps its records.
import { bytes, duration } from "../../ui/format.js";

const isLimit = (value) => value !== null && value <= Number.MAX_SAFE_INTEGER;

/** Returns a sentence for a `TopicRetention` of the node. */
export function describeRetention({ age_ms, partition_bytes, finished_ms, compacts }) {
  const ends = [
    isLimit(age_ms) && `after ${duration(age_ms)}`,
    isLimit(partition_bytes) && `when their partition exceeds ${bytes(partition_bytes)}`,
    isLimit(finished_ms) && `${duration(finished_ms)} after all groups have finished them`,
    compacts && "when their key has a newer one",
  ].filter(Boolean);
  if (!ends.length) return "Records are kept for ever.";
  return `Records are deleted ${compacts && ends.length === 1 ? "only " : ""}${ends.join(", or ")}.`;
}
