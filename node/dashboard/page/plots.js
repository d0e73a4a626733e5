//! Plots of the last hour, and meters.

import { h } from "./dom.js";
import { bytes, duration, percent, perSecond } from "./format.js";

/** @typedef {{ cpu: number, memory: number, requests: number, errors: number }} Rates */
/** @typedef {{ cpu: number, memory: [number, number], disk: [number, number] }} Machine */

/**
 * Answer of `/api/usage`.
 * @typedef {object} Usage
 * @property {string | null} leader
 * @property {Record<string, Machine>} nodes
 * @property {number} missing nodes whose share is not in the sums
 * @property {Record<string, Rates>} services
 * @property {Record<string, Rates>} tasks
 * @property {(Rates | null)[]} history
 * @property {number} step seconds between its points
 */

/** Each plot with the least value at its top, so that noise does not look like load. */
const PLOTS = /** @type {const} */ ([
  { key: "cpu", title: "CPU", format: percent, least: 0.05 },
  { key: "memory", title: "Memory", format: bytes, least: 1 << 20 },
  { key: "requests", title: "Requests", format: perSecond, least: 1 },
  { key: "errors", title: "Errors (5xx)", format: perSecond, least: 1 },
]);
/** Points that a plot has at least. It grows with the history. */
const FEWEST = 6;
/** Shares from which a meter warns. */
const [HIGH, FULL] = [0.8, 0.92];

/** Position of the pointer in the plots, from 0 to 1. @type {number | undefined} */
let pointer;

/**
 * Returns the outline of values in a square of side 100, and the area below it. Gaps stay empty.
 * @param {(number | undefined)[]} values
 * @param {number} top
 */
export function outline(values, top) {
  const x = (/** @type {number} */ at) => ((100 * at) / values.length).toFixed(2);
  let [line, area] = ["", ""];
  values.forEach((value, at) => {
    if (value !== undefined) {
      const y = (100 - (100 * value) / top).toFixed(2);
      line += `${values[at - 1] === undefined ? `M${x(at)} ` : "V"}${y}H${x(at + 1)}`;
      area += `M${x(at)} 100V${y}H${x(at + 1)}V100Z`;
    }
  });
  return { line, area };
}

/**
 * Creates the plots of a service.
 * @param {Usage | undefined} usage
 * @param {string} service
 * @param {string} color
 * @param {() => void} refresh
 */
export function plots(usage, service, color, refresh) {
  const { history = [], step = 0 } = usage ?? {};
  const points = history.slice(Math.min(Math.max(0, history.findIndex(Boolean)), history.length - FEWEST));
  const pointed = pointer === undefined ? undefined : Math.min(points.length - 1, Math.floor(pointer * points.length));
  const follow = (/** @type {PointerEvent} */ event) => {
    const { left, width } = /** @type {Element} */ (event.currentTarget).getBoundingClientRect();
    pointer = event.type === "pointerleave" ? undefined : Math.max(0, (event.clientX - left) / width);
    refresh();
  };
  const figures = PLOTS.map(({ key, title, format, least }) => {
    const values = points.map((point) => point?.[key]);
    const peak = Math.max(0, ...values.map((value) => value ?? 0));
    const { line, area } = outline(values, Math.max(least, peak * 1.1));
    const shown = pointed === undefined ? usage && (usage.services[service]?.[key] ?? 0) : values[pointed];
    const moment = pointed === undefined ? "now" : `${duration((points.length - 1 - pointed) * step)} ago`;
    const properties = { viewBox: "0 0 100 100", preserveAspectRatio: "none", role: "img" };
    return h(
      "figure.panel",
      { style: `color: ${key === "errors" ? "var(--bad)" : color}` },
      h("figcaption", {}, h("span", {}, title), h("strong", {}, shown === undefined ? "–" : format(shown))),
      h(
        "svg",
        { ...properties, "aria-label": `${title}, at most ${format(peak)}`, onpointermove: follow, onpointerleave: follow },
        h("path.area", { d: area }),
        h("path.line", { d: line }),
        pointer !== undefined && h("path.cursor", { d: `M${pointer * 100} 0V100` }),
      ),
      h("p.axis", {}, [`${duration(points.length * step)} ago`, `peak ${format(peak)}`, moment].map((it) => h("span", {}, it))),
    );
  });
  return h("div.plots", {}, figures);
}

/**
 * Creates a bar that is filled in part.
 * @param {number} share
 * @param {string} color
 */
export function bar(share, color) {
  return h("span.track", {}, h("span", { style: `width: ${Math.min(100, 100 * share)}%; background: ${color}` }));
}

/**
 * Creates the meters of a machine.
 * @param {Machine | undefined} machine
 */
export function meters(machine) {
  const meter = (/** @type {string} */ title, /** @type {number} */ share, /** @type {string} */ text) => {
    const color = share >= FULL ? "--bad" : share >= HIGH ? "--warn" : "--faint";
    return [h("span.faint", {}, title), bar(share, `var(${color})`), h("span.number", {}, machine ? text : "–")];
  };
  const amount = (/** @type {string} */ title, [used, total] = [0, 0]) =>
    meter(title, used / Math.max(1, total), `${bytes(used)} of ${bytes(total)}`);
  const cpu = machine?.cpu ?? 0;
  return h("div.meters", {}, meter("CPU", cpu, percent(cpu)), amount("Memory", machine?.memory), amount("Disk", machine?.disk));
}
