//! List of what happened: events of the cluster, and failures of tasks, which have no event of their
//! own on other nodes.

import { h, patch } from "./dom.js";
import { harmless } from "./format.js";

/**
 * @typedef {object} Entry
 * @property {number} time in milliseconds
 * @property {string} text
 * @property {boolean} isBad
 * @property {string} key entries with the same key are combined
 * @property {number} count
 */

/**
 * Event of the Engine API.
 * @typedef {object} EngineEvent
 * @property {string} Type
 * @property {string} Action
 * @property {number} timeNano
 * @property {{ ID: string, Attributes?: Record<string, string> }} Actor
 */

/** Age of the oldest event that a new page shows, in seconds. */
export const EVENTS_SINCE = 900;
/** Entries that the list keeps. */
const KEPT = 60;
/** Time within which entries of one kind are combined: a thousand nodes may join at once. */
const TOGETHER = 10_000;

const ACTIONS = /** @type {Record<string, string>} */ ({
  create: "created",
  update: "updated",
  remove: "removed",
});

const UPDATES = /** @type {Record<string, string>} */ ({ updating: "started" });

const VALUES = /** @type {Record<string, string>} */ ({
  drain: "drained",
  manager: "a manager",
  pause: "paused",
  worker: "a worker",
});

export class Activity {
  /** @param {HTMLElement} list */
  constructor(list) {
    this.list = list;
    /** @type {Entry[]} */
    this.entries = [];
  }

  /**
   * Adds an entry, or counts it with an earlier one of its kind.
   * @param {number} time
   * @param {string} key
   * @param {string} text
   * @param {boolean} isBad
   */
  add(time, key, text, isBad) {
    const recent = this.entries.find((entry) => entry.key === key && Math.abs(time - entry.time) < TOGETHER);
    if (recent) {
      recent.count += 1;
      recent.time = Math.max(recent.time, time);
    } else {
      this.entries.push({ time, key, text, isBad, count: 1 });
    }
    this.entries.sort((a, b) => b.time - a.time);
    this.entries.length = Math.min(this.entries.length, KEPT);
  }

  /** @param {EngineEvent} event */
  addEvent(event) {
    // Other events of volumes belong to one node.
    if (event.Type !== "volume" || /^(backup|move)/.test(event.Action)) {
      const { name, change, isBad } = describe(event);
      this.add(event.timeNano / 1e6, `${event.Type} ${change}`, `${name} ${change}`, isBad);
    }
  }

  /** @param {import("./services.js").Release[]} releases have no events */
  show(releases) {
    const ofReleases = releases.map(({ Stack, Number, State, Since, Error }) => {
      return { time: Date.parse(Since), text: `${Stack}: release ${Number} is ${State}`, count: 1, isBad: Boolean(Error) };
    });
    const recent = ofReleases.filter(({ time }) => Date.now() - time < EVENTS_SINCE * 1000);
    const rows = [...this.entries, ...recent].sort((a, b) => b.time - a.time).map(({ time, text, count, isBad }) => {
      const moment = new Date(time);
      const clock = moment.toLocaleTimeString("en-GB", { hour: "2-digit", minute: "2-digit" });
      const words = harmless(count > 1 ? `${text}, and ${count - 1} more` : text);
      return h(isBad ? "li.bad" : "li", {}, h("time", { datetime: moment.toISOString() }, clock), h("span", {}, words));
    });
    patch(this.list, rows.length > 0 ? rows : h("li.faint", {}, "Nothing in the last 15 minutes."));
  }
}

/**
 * Describes an event: the object's name, and the most important change of it.
 * @param {EngineEvent} event
 * @returns {{ name: string, change: string, isBad: boolean }}
 */
export function describe(event) {
  const attributes = event.Actor.Attributes ?? {};
  const name = attributes.name || (event.Type === "volume" ? event.Actor.ID : event.Actor.ID.slice(0, 12));
  const update = attributes["updatestate.new"];
  const value = attributes["state.new"] ?? attributes["availability.new"] ?? attributes["role.new"];
  const replicas = attributes["replicas.new"];
  let change = ACTIONS[event.Action] ?? event.Action.replace(":", "");
  if (update) {
    change = update.startsWith("rollback") ? update.replace("_", " ") : `update ${UPDATES[update] ?? update}`;
  } else if (event.Type === "node" && value) {
    change = `is ${VALUES[value] ?? value}`;
  } else if (replicas) {
    change = `scaled to ${replicas}`;
  }
  const isBad = value === "down" || update === "paused" || update === "rollback_paused" || /failed|overdue/.test(event.Action);
  return { name: event.Type === "service" || event.Type === "node" ? name : `${event.Type} ${name}`, change, isBad };
}
