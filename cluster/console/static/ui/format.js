// Formats numbers and times. Every function returns a dash for an unknown value: null, or a negative number.
import { Store } from "./preact.js";

export const UNKNOWN = "–";

/** "local" or "utc". */
export const zone = new Store(localStorage.getItem("zone") === "utc" ? "utc" : "local");

const WHOLE = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const THREE_DIGITS = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const COMPACT = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });

const ifKnown = (format) => (value, ...more) => (value == null || !(value >= 0) ? UNKNOWN : format(value, ...more));
const short = (value) => (value >= 100 ? WHOLE : THREE_DIGITS).format(value);
const padded = (value, digits = 2) => String(value).padStart(digits, "0");

/** 1,234,567 */
export const number = ifKnown((value) => WHOLE.format(value));

/** 1.23M */
export const compact = ifKnown((value) => COMPACT.format(value < 10 ? Math.round(value * 10) / 10 : value));

/** 1.23K/s */
export const rate = ifKnown((value) => `${compact(value)}/s`);

/** 45 %, from 0.45 */
export const percent = ifKnown((share) => `${WHOLE.format(share * 100)}\u00a0%`);

/** 1.23 MB */
export const bytes = ifKnown((value) => {
  const power = Math.min(Math.floor(Math.log10(Math.max(value, 1) / 0.9995) / 3), 5);
  return `${short(power ? value / 1000 ** power : Math.round(value))}\u00a0${["B", "kB", "MB", "GB", "TB", "PB"][power]}`;
});

/** 1.23 MB/s */
export const byteRate = ifKnown((value) => `${bytes(value)}/s`);

/** 37 ms, 1.6 s, 4 min 10 s, 3 h 5 min or 2 d 4 h, from milliseconds. */
export const duration = ifKnown((ms) => {
  const rounded = (value) => (value < 10 ? Math.round(value * (value < 1 ? 100 : 10)) / (value < 1 ? 100 : 10) : Math.round(value));
  if (ms < 999.5) return `${rounded(ms)}\u00a0ms`;
  if (ms < 59_500) return `${rounded(ms / 1000)}\u00a0s`;
  const s = Math.round(ms / 1000);
  const units = [["d", 86400], ["h", 3600], ["min", 60], ["s", 1]];
  const first = units.findIndex(([, size]) => s >= size);
  const [[large, largeS], [small, smallS]] = units.slice(first);
  const rest = Math.floor((s % largeS) / smallS);
  return `${Math.floor(s / largeS)}\u00a0${large}${rest ? ` ${rest}\u00a0${small}` : ""}`;
});

const withPlurals = (units) => Object.fromEntries(Object.entries(units).flatMap(([name, size]) => [[name, size], [`${name}s`, size]]));
const MS = {
  ...{ ms: 1, s: 1e3, m: 6e4, h: 3.6e6, d: 8.64e7, w: 6.048e8 },
  ...withPlurals({ millisecond: 1, sec: 1e3, second: 1e3, min: 6e4, minute: 6e4, hr: 3.6e6, hour: 3.6e6, day: 8.64e7, week: 6.048e8 }),
};
const BYTES = { ...withPlurals({ byte: 1, kilobyte: 1e3, megabyte: 1e6, gigabyte: 1e9, terabyte: 1e12 }),
  b: 1, kb: 1e3, mb: 1e6, gb: 1e9, tb: 1e12, pb: 1e15, kib: 2 ** 10, mib: 2 ** 20, gib: 2 ** 30, tib: 2 ** 40 };

function parseAmount(text, units) {
  let total = 0;
  const rest = text.toLowerCase().replace(/(\d{1,3}(?:,\d{3})+|\d+(?:\.\d+)?)\s*([a-z]+)/g, (_, count, unit) => {
    total += count.replaceAll(",", "") * units[unit];
    return "";
  });
  return text.trim() && !rest.trim() && Number.isSafeInteger(Math.round(total)) ? Math.round(total) : null;
}

/** Returns the milliseconds of a text such as "3d", "7 days" or "2 d 4 h", or null. It reads all that `duration` writes. */
export const parseDuration = (text) => parseAmount(text, MS);

/** Returns the bytes of a text such as "1.5 GB" or "16MiB", or null. It reads all that `bytes` writes. */
export const parseBytes = (text) => parseAmount(text, BYTES);

/** Marks a sum from which some parts are missing: ≥ 1,234. Such a sum of 0 is unknown. */
export function atLeast(text, isPartial) {
  if (!isPartial) return text;
  return text === UNKNOWN || /^0(?!\.)/.test(text) ? UNKNOWN : `≥\u00a0${text}`;
}

/** "3 topics", "1 topic" */
export function plural(count, noun, nouns = `${noun}s`) {
  return `${number(count)} ${count === 1 ? noun : nouns}`;
}

/** Returns a date whose UTC fields show the time in the chosen zone. */
function shifted(ms) {
  return new Date(zone.value === "utc" ? ms : ms - new Date(ms).getTimezoneOffset() * 60_000);
}

/** 13:05:09, or 13:05:09.123 */
export const clock = ifKnown((ms, { millis = false } = {}) => {
  const date = shifted(ms);
  if (Number.isNaN(date.getTime())) return String(ms);
  const time = [date.getUTCHours(), date.getUTCMinutes(), date.getUTCSeconds()].map((each) => padded(each)).join(":");
  return millis ? `${time}.${padded(date.getUTCMilliseconds(), 3)}` : time;
});

/** 2026-12-26 13:05:09. A record's timestamp may be beyond all dates; it is then shown as a number. */
export const dateTime = ifKnown((ms, options) => {
  const date = shifted(ms);
  return Number.isNaN(date.getTime()) ? String(ms) : `${date.toISOString().split("T")[0]} ${clock(ms, options)}`;
});

/** Returns the milliseconds for the value of a `datetime-local` input, read in the chosen zone. */
export function parseDateTime(text) {
  return new Date(zone.value === "utc" ? `${text}Z` : text).getTime();
}

/** Any other first word may be a name, such as that of a topic, whose case matters. */
const OPENING = /^(an?|the|there|this|these|it|its|no|not|nothing|only|you|to|too|invalid|node|topic|group|partition|offset|dead|downloads)(?= )/;

/** Returns a message of the node as a sentence. */
export function sentence(text) {
  return text.replace(OPENING, (word) => word[0].toUpperCase() + word.slice(1)).replace(/[^.!?]$/, "$&.");
}

/** Returns a command to paste into any shell, with `name` in place of {}. The rules are those of common/commands.py. */
export function commandLine(template, name) {
  const word = shellWord(name);
  return name.startsWith("-") ? `${template.replace(" {}", "")} -- ${word}` : template.replace("{}", () => word);
}

function shellWord(name) {
  if (/^[\p{L}\p{N}_./][\p{L}\p{N}_./:=+-]*$/u.test(name)) return name;
  if (/(?! )[\p{C}\p{Z}]/u.test(name)) return "NAME";
  if (!/["“”„`$!%]|\\\\|\\$/.test(name)) return `"${name}"`;
  return /['‘’‚‛`&|<>]/.test(name) ? "NAME" : `'${name}'`;
}
