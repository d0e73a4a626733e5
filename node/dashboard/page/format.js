//! Numbers, times and addresses as the page shows them, and users' text without control characters.

const UNITS = ["B", "KiB", "MiB", "GiB", "TiB"];
/** Sequences with which programs colour their output, move the cursor or set a title. */
const ESCAPES = /\x1b(?:\[[ -?]*[@-~]|\][^\x07\x1b]*(?:\x07|\x1b\\)?)/g;
/** Control characters but the tab, and those that change the direction of text. */
const CONTROLS = /[\x00-\x08\x0a-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]/g;

/** @param {string} text */
export function harmless(text) {
  return text.replace(ESCAPES, "").replace(CONTROLS, " ").trimEnd();
}

/**
 * Rounds to three digits at most, unless that would change the whole number.
 * @param {number} value
 */
export function number(value) {
  return value.toLocaleString("en", { maximumFractionDigits: value >= 100 ? 0 : value >= 1 ? 1 : 2 });
}

/** @param {number} value */
export function bytes(value) {
  const power = Math.min(UNITS.length - 1, Math.floor(Math.log2(Math.max(1, value)) / 10));
  return `${number(value / 1024 ** power)} ${UNITS[power]}`;
}

/** @param {number} share 1 is all of one CPU, or of a machine */
export function percent(share) {
  return `${number(Math.round(share * 1000) / 10)} %`;
}

/** @param {number} value */
export function perSecond(value) {
  return `${number(value)}/s`;
}

/**
 * @param {number} count
 * @param {string} noun
 */
export function counted(count, noun) {
  return `${number(count)} ${noun}${count === 1 ? "" : "s"}`;
}

/** @param {number} seconds */
export function duration(seconds) {
  if (seconds < 60) {
    return `${Math.max(0, Math.round(seconds))} s`;
  }
  if (seconds < 5400) {
    return `${Math.round(seconds / 60)} min`;
  }
  return seconds < 172_800 ? `${Math.round(seconds / 3600)} h` : `${Math.round(seconds / 86_400)} days`;
}

/** @param {string} time in RFC 3339 */
export function ago(time) {
  return `${duration((Date.now() - Date.parse(time)) / 1000)} ago`;
}

/** @param {string} image */
export function withoutDigest(image) {
  return image.replace(/@sha256:.*/, "");
}

/**
 * Quotes a word for a shell, unless it needs no quotes.
 * @param {string} word
 */
export function quoted(word) {
  return /^[\w.-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;
}

/**
 * Part of the page that an address shows.
 * @typedef {object} Place
 * @property {string} kind `services`, `nodes` or `stacks`; empty for the overview
 * @property {string} name
 * @property {URLSearchParams} query `q` is the search, `task` the source of the log
 */

/**
 * @param {string} kind
 * @param {string} name
 * @param {Record<string, string>} query
 */
export function address(kind, name, query = {}) {
  const parameters = new URLSearchParams(Object.entries(query).filter(([, value]) => value)).toString();
  return `#/${kind && `${kind}/${encodeURIComponent(name)}`}${parameters && `?${parameters}`}`;
}

/**
 * @param {string} hash
 * @returns {Place}
 */
export function placeOf(hash) {
  const [, kind = "", name = "", query = ""] = /^#\/(?:(services|nodes|stacks)\/([^?]+))?(?:\?(.*))?$/.exec(hash) ?? [];
  // Unlike `decodeURIComponent`, this accepts any text.
  return { kind, name: new URLSearchParams(`n=${name}`).get("n") ?? "", query: new URLSearchParams(query) };
}
