// The dialogs that add partitions to a topic, truncate it and delete it.
import { request } from "../../ui/api.js";
import { Field } from "../../ui/components.js";
import { FormDialog, toast } from "../../ui/dialog.js";
import { bytes, parseDateTime, plural, zone } from "../../ui/format.js";
import { navigate, path } from "../../ui/location.js";
import { html, useState } from "../../ui/preact.js";
import { scheduledRecords, useScheduledCount } from "./scheduled.js";

const BY_TIME = "Deleting stops at each partition's first record from that time on, so older ones that were written after it stay.";

/** records: how many the topic has; null if that is unknown. */
export function AddPartitions({ topic, count, records, isCompacted, onClose }) {
  const movesKeys = records === null || records > 0;
  async function add({ total }) {
    await request("POST", path`/topics/${topic}/partitions`, { total, move_keys: movesKeys });
    toast(`Topic ${topic} now has ${total} partitions.`);
  }
  return html`<${FormDialog} title="Add partitions" submit=${movesKeys ? "Add and move keys" : "Add"} danger=${movesKeys}
    confirmName=${movesKeys ? topic : undefined} onSubmit=${add} onClose=${onClose}>
    ${movesKeys && html`<p>The topic's records stay where they are, while most keys move to another partition. Jobs of
      one key may then run at once or out of order, and a repeated request may be stored twice.
      ${isCompacted && " A table of this compacted topic shows old values and deleted keys for good."}</p>
      <p><code>ottla topics copy</code> makes a larger topic without these faults.</p>`}
    <${Field} label="New number of partitions" name="total" type="number" min=${count + 1} required
      hint="The topic has ${count}. Partitions cannot be removed." />
  <//>`;
}

export function Truncate({ topic, count, onClose }) {
  const [range, setRange] = useState("everything");
  async function truncate({ partition, time, offset }) {
    const limit = time ? { before_ms: parseDateTime(time) } : offset ? { before_offset: offset } : { everything: true };
    const { changed, deleted_records } = await request("POST", path`/topics/${topic}/truncate`, { partition: partition || null, ...limit });
    const outcome = changed ? `Deleted ${plural(deleted_records, "record")} in ${plural(changed, "partition")}.` : "Nothing was deleted.";
    toast(time ? `${outcome} ${BY_TIME}` : outcome);
  }
  return html`<${FormDialog} title="Truncate ${topic}" submit="Delete the records" danger confirmName=${topic} onSubmit=${truncate} onClose=${onClose}>
    <p>This deletes records permanently, even those that a group has not read. The topic and its settings are kept.</p>
    <div class="fields">
      <${Field} label="Records" as="select" onChange=${(event) => setRange(event.target.value)}>
        <option value="everything">All records</option>
        <option value="time">Those before a time</option>
        <option value="offset">Those before an offset</option>
      <//>
      <${Field} label="Partition" name="partition" type="number" min="0" max=${count - 1} required=${range === "offset"}
        placeholder=${range === "offset" ? "" : "All"} />
    </div>
    ${range === "time" && html`<${Field} label="Time (${zone.value === "utc" ? "UTC" : "local"})" name="time" type="datetime-local" step="1" required
      hint=${BY_TIME} />`}
    ${range === "offset" && html`<${Field} label="First offset to keep" name="offset" type="number" min="0" required />`}
  <//>`;
}

export function DeleteTopic({ topic, detail: { summary, groups }, onClose }) {
  const scheduled = useScheduledCount(topic);
  async function remove() {
    await request("DELETE", path`/topics/${topic}`);
    toast(`Topic ${topic} was deleted.`);
    navigate("/topics");
  }
  return html`<${FormDialog} title="Delete ${topic}" submit="Delete the topic" danger confirmName=${topic} onSubmit=${remove} onClose=${onClose}>
    <p>
      This permanently deletes the topic with${" "}
      ${summary.records === null ? "an unknown number of records" : `${plural(summary.records ?? 0, "record")} (${bytes(summary.size_bytes ?? 0)})`}${" "}
      and ${scheduledRecords(scheduled)}.
      ${groups.length > 0 && ` ${plural(groups.length, "group has", "groups have")} offsets in it.`}
    </p>
  <//>`;
}
