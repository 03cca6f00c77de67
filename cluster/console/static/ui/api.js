// Requests to the node's JSON API. Paths begin after /api/v1.
import { PREFIX, useEffect, useState } from "./preact.js";

export const API = `${PREFIX}/api/v1`;
// No event tells when a browser has begun to save a file, and needs its URL no longer.
const SAVE_MS = 60_000;

/** The node has refused a request, or has not answered (status 0). */
export class ApiError extends Error {
  constructor(message, status) {
    super(message);
    this.status = status;
  }
}

async function send(method, path, body, signal) {
  const content = method === "GET" ? {} : { headers: { "Content-Type": "application/json" }, body: JSON.stringify(body ?? {}) };
  let response;
  try {
    response = await fetch(API + path, { method, signal, ...content });
  } catch (error) {
    if (signal?.aborted) throw error;
    throw new ApiError("The node is not responding.", 0);
  }
  if (response.ok) return response;
  const refusal = await response.json().catch(() => ({}));
  throw new ApiError(refusal.error ?? refusal.message ?? response.statusText, response.status);
}

/** Returns the JSON of a response. Throws ApiError. */
export async function request(method, path, body, signal) {
  return (await send(method, path, body, signal)).json();
}

/** Saves a response as a file once it is complete. If the browser fetched it, the page would learn of no failure. Throws ApiError. */
export async function saveFile(path, signal) {
  const response = await send("GET", path, null, signal);
  const file = await response.blob().catch((error) => {
    if (signal.aborted) throw error;
    throw new ApiError("The download broke off, so no file was saved. Try again, or with fewer records.", 0);
  });
  const [, download] = response.headers.get("Content-Disposition").match(/filename="(.*)"/);
  const href = URL.createObjectURL(file);
  Object.assign(document.createElement("a"), { href, download }).click();
  setTimeout(() => URL.revokeObjectURL(href), SAVE_MS);
}

/** Yields the server-sent events of a response as `{name, data}`. Throws ApiError. */
export async function* serverEvents(method, path, body, signal) {
  const response = await send(method, path, body, signal);
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  try {
    while (true) {
      const chunk = await reader.read().catch((error) => (signal?.aborted ? Promise.reject(error) : { done: true }));
      if (chunk.done) throw new ApiError("The connection to the node was closed.", 0);
      const blocks = (rest + chunk.value).split("\n\n");
      rest = blocks.pop();
      for (const block of blocks) {
        const lines = block.split("\n");
        const field = (name) => lines.find((line) => line.startsWith(`${name}:`))?.slice(name.length + 1).trim();
        const name = field("event") ?? "message";
        if (name === "end") return;
        if (!field("data")) continue;
        const data = JSON.parse(field("data"));
        if (name === "failure") throw new ApiError(data.error, data.status);
        yield { name, data };
      }
    }
  } finally {
    // This fails if the stream has already failed, which the caller has been told.
    reader.cancel().catch(() => {});
  }
}

/** Yields what an operation streams: `for await (const each of stream(...))`. Throws ApiError. */
export async function* stream(method, path, body, signal) {
  for await (const { name, data } of serverEvents(method, path, body, signal)) if (name === "message") yield data;
}

/** Gets a path once, or every `everyMs`; null gets nothing. Returns `{data, error, reload}`. */
export function useRequest(path, { everyMs = 0 } = {}) {
  const [result, setResult] = useState({});
  const [count, setCount] = useState(0);
  const reload = () => setCount((each) => each + 1);
  useEffect(() => {
    if (!path) return;
    const abort = new AbortController();
    let timer;
    const repeat = () => (timer = setTimeout(() => (document.hidden ? repeat() : reload()), everyMs));
    const finish = (found) => {
      if (abort.signal.aborted) return;
      setResult((old) => ({ data: old.path === path ? old.data : undefined, path, ...found }));
      if (everyMs) repeat();
    };
    request("GET", path, null, abort.signal).then((data) => finish({ data }), (error) => finish({ error }));
    return () => {
      abort.abort();
      clearTimeout(timer);
    };
  }, [path, count, everyMs]);
  return result.path === path ? { data: result.data, error: result.error, reload } : { reload };
}
