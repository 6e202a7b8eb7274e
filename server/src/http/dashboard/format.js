// Numbers, times and names as text. Pure.
// @ts-check

const ENGLISH = new Intl.NumberFormat("en", { maximumFractionDigits: 1 });
const BYTE_UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];

/** More does not fit into a tooltip, and a megabyte would take a second to lay out. */
const NAME_LENGTH_MAX = 1_000;

/** What stands for a value that is not known. */
export const UNKNOWN = "–";

/**
 * A number with three digits or so: 9,999 and 15.6k.
 * @param {number | null | undefined} value
 */
export function count(value) {
  if (value == null) return UNKNOWN;
  for (const [unit, size] of /** @type {const} */ ([["G", 1e9], ["M", 1e6], ["k", 1e4]])) {
    if (value >= size) return ENGLISH.format(value / (unit === "k" ? 1e3 : size)) + unit;
  }
  return short(value);
}

/** @param {number | null | undefined} value */
export function bytes(value) {
  if (value == null) return UNKNOWN;
  let unit = 0;
  while (value >= 1024 && unit < BYTE_UNITS.length - 1) {
    value /= 1024;
    unit += 1;
  }
  return `${short(value)} ${BYTE_UNITS[unit]}`;
}

/**
 * Bytes beside their limit, if there is one: "1.5 GiB of 4 GiB".
 * @param {number | null | undefined} value
 * @param {number | null | undefined} limit
 */
export function bytesOf(value, limit) {
  return limit ? `${bytes(value)}\n${ofLimit(limit)}` : bytes(value);
}

/**
 * What follows a size that has this limit.
 * @param {number | null | undefined} limit
 */
export function ofLimit(limit) {
  return limit ? `of ${bytes(limit)}` : "";
}

/**
 * A latency, given in microseconds. 0 means that there were no commands.
 * @param {number | null | undefined} us
 */
export function latency(us) {
  if (!us) return UNKNOWN;
  if (us < 1e3) return `${short(us)} µs`;
  return us < 1e6 ? `${short(us / 1e3)} ms` : `${short(us / 1e6)} s`;
}

/**
 * A duration in its largest unit, or its two largest ones: 34 s, 12 min, 3 h 20 min, 5 d 4 h.
 * @param {number | null | undefined} seconds
 */
export function duration(seconds) {
  if (seconds == null) return UNKNOWN;
  if (seconds < 60) return `${Math.round(seconds)} s`;
  const minutes = Math.floor(seconds / 60);
  if (minutes < 60) return `${minutes} min`;
  const hours = Math.floor(minutes / 60);
  if (hours < 24) return minutes % 60 ? `${hours} h ${minutes % 60} min` : `${hours} h`;
  const days = Math.floor(hours / 24);
  return hours % 24 ? `${days} d ${hours % 24} h` : `${days} d`;
}

/**
 * A part of a whole.
 * @param {number} part from 0 to 1
 */
export function percent(part) {
  const value = part * 100;
  return `${value > 0 && value < 0.1 ? "<0.1" : short(value)} %`;
}

/**
 * The viewer's local time.
 * @param {number} at_ms
 * @param {"seconds" | "minutes" | "days" | "both"} precision
 */
export function time(at_ms, precision) {
  const at = new Date(at_ms);
  const clock = [at.getHours(), at.getMinutes()].map(twoDigits).join(":");
  const day = `${at.toLocaleDateString("en", { weekday: "short" })} ${at.getDate()}`;
  switch (precision) {
    case "seconds":
      return `${clock}:${twoDigits(at.getSeconds())}`;
    case "minutes":
      return clock;
    case "days":
      return day;
    case "both":
      return `${day} ${clock}`;
  }
}

/**
 * "1 shard", "3 shards".
 * @param {number} number
 * @param {string} noun
 */
export function plural(number, noun) {
  return `${count(number)} ${noun}${number === 1 ? "" : "s"}`;
}

/**
 * "1", "1 and 2", "1, 2 and 3", "1, 2, 3 and 7 more".
 * @param {(string | number)[]} items
 */
export function list(items, items_max = 4) {
  const shown = items.length > items_max ? items.slice(0, items_max - 1) : items.slice(0, -1);
  const last = items.length > items_max ? `${items.length - shown.length} more` : items.at(-1);
  return shown.length ? `${shown.join(", ")} and ${last}` : `${last ?? ""}`;
}

/**
 * A name from the data. Characters that cannot be seen, or that reorder others, become escapes, and
 * spaces get quotes around them: otherwise two different names could look the same.
 * @param {string} name
 */
export function visible(name) {
  const cut = name.length > NAME_LENGTH_MAX ? `${name.slice(0, NAME_LENGTH_MAX)}…` : name;
  const escaped = cut.replace(/[\p{C}\p{Zl}\p{Zp}]/gu, (character) => {
    const code = /** @type {number} */ (character.codePointAt(0));
    return code < 0x80 ? `\\x${hex(code, 2)}` : `\\u{${hex(code, 4)}}`;
  });
  return /^$|\s/.test(escaped) ? `"${escaped}"` : escaped;
}

/**
 * More digits would only flicker.
 * @param {number} value
 */
function short(value) {
  return ENGLISH.format(value < 10 ? value : Math.round(value));
}

/** @param {number} value */
function twoDigits(value) {
  return String(value).padStart(2, "0");
}

/** @param {number} code @param {number} digits */
function hex(code, digits) {
  return code.toString(16).padStart(digits, "0");
}
