// The URL holds the whole state of a view.
import { PREFIX, Store, useStore } from "./preact.js";

const EARLIER_RECORDS = 5;

/** Returns a URL of the browser without the proxy's prefix. */
function withoutPrefix(href) {
  const url = new URL(href, location.href);
  return Object.assign(url, { pathname: url.pathname.slice(PREFIX.length) || "/" });
}

/** The URL of the view, without the prefix. Use it instead of `location`. */
export const currentUrl = new Store(withoutPrefix(location.href));

/** Shows another view. url: a path with its query. replace: without a new entry in the browser's history. */
export function navigate(url, { replace = false } = {}) {
  history[replace ? "replaceState" : "pushState"](null, "", PREFIX + url);
  currentUrl.set(withoutPrefix(location.href));
}

/** Encodes the values in a path: path`/topics/${name}`. A browser would resolve . and .., so they get a leading ~. */
export function path(parts, ...values) {
  return String.raw({ raw: parts }, ...values.map((each) => encodeURIComponent(each).replace(/^~*\.\.?$/, "~$&")));
}

/** Returns the value that `path` has encoded. */
export function decodeSegment(segment) {
  return decodeURIComponent(segment.replace(/^~(~*\.\.?)$/, "$1"));
}

/** Returns a path with a query. It leaves out empty values and repeats a parameter for an array. */
export function withQuery(base, parameters) {
  const query = new URLSearchParams();
  for (const [name, values] of Object.entries(parameters)) {
    for (const value of [values].flat()) if (value !== "" && value != null && value !== false) query.append(name, value);
  }
  return query.size ? `${base}?${query}` : base;
}

/** Returns the permanent link of a record. The list beside it begins a few records earlier in its partition. */
export function recordUrl(topic, partition, offset) {
  const neighbours = { partitions: partition, from_offset: Math.max(offset - EARLIER_RECORDS, 0) };
  return withQuery(path`/topics/${topic}/messages`, { partition, offset, ...neighbours });
}

/** Returns the URL's parameters as an object, and a function that changes some of them. */
export function useQuery() {
  return [Object.fromEntries(useStore(currentUrl).searchParams), changeQuery];
}

function changeQuery(changes, { replace = true } = {}) {
  const parameters = { ...Object.fromEntries(currentUrl.value.searchParams), ...changes };
  navigate(withQuery(currentUrl.value.pathname, parameters), { replace });
}

// A browser resolves the icon's relative URL again for each view, where it would be wrong.
document.querySelector("link[rel=icon]").href = `${PREFIX}/static/icon.svg`;
addEventListener("popstate", () => currentUrl.set(withoutPrefix(location.href)));
addEventListener("click", (event) => {
  const link = event.target.closest?.("a[href]");
  const isPlainClick = !(event.defaultPrevented || event.button || event.metaKey || event.ctrlKey || event.shiftKey);
  if (!link || !isPlainClick || link.hasAttribute("download") || link.hasAttribute("target")) return;
  const url = withoutPrefix(link.getAttribute("href"));
  if (url.origin !== location.origin || url.hash || url.pathname.startsWith("/api/")) return;
  event.preventDefault();
  navigate(url.pathname + url.search);
});
