//! The cluster as the page knows it: nodes, services, and tasks in typed arrays.
//!
//! A task's number is its index in the arrays. The daemon assigns the numbers and uses them again, so
//! the arrays stay dense.

import { OUTDATED, RUNNING, STARTING, STOPPING, WAITING } from "./colors.js";

/**
 * @typedef {object} Node
 * @property {number} number
 * @property {string} id
 * @property {string} name
 * @property {string} state
 * @property {string} availability
 * @property {boolean} manager
 * @property {string} architecture
 * @property {number} cpus
 * @property {string} address
 * @property {string} version
 * @property {string | null} path
 * @property {string[]} problems
 */

/**
 * @typedef {object} Service
 * @property {number} number
 * @property {string} id
 * @property {string} name
 * @property {string} image
 * @property {string} mode
 * @property {number | null} replicas
 * @property {boolean} asleep
 * @property {string | null} update
 * @property {boolean} removed
 * @property {string | null} stack
 * @property {boolean} stopped
 * @property {boolean} scheduled
 * @property {number} [unheard] tasks that were running when their nodes ceased to answer
 * @property {string[]} ports
 * @property {string[]} routes
 * @property {[string, string] | null} problem its kind, and the reason
 * @property {[string, string] | undefined} [other] the same of its volumes, routes or certificates
 */

/**
 * @typedef {object} Names
 * @property {{ nodes: number[], services: number[] }} gone
 * @property {Node[]} nodes
 * @property {Service[]} services
 */

/**
 * Task that exited by itself with an error.
 * @typedef {object} Failure
 * @property {number} service
 * @property {number} node
 * @property {string} state
 */

/**
 * Numbers of tasks of a service by their look.
 * @typedef {object} Counts
 * @property {number} running
 * @property {number} outdated
 * @property {number} waiting
 * @property {number} starting
 */

export const NOWHERE = 0xffffffff;
const RECORD = 36;
const ID_LENGTH = 16;
const FIRST_CAPACITY = 1024;

/** States by the daemon's numbers; the last live one is "running". */
const STATES = [
  "new",
  "pending",
  "",
  "assigned",
  "accepted",
  "preparing",
  "ready",
  "starting",
  "running",
  "complete",
  "shutdown",
  "failed",
  "rejected",
  "orphaned",
];
const ASSIGNED = 3;
const LAST_LIVE = 8;
const FAILED = 11;
const DELETED = 255;
/** Desired states from "shutdown" on stop a task. */
const SHUTDOWN = 10;

export class Model {
  constructor() {
    /** @type {Map<number, Node>} */
    this.nodes = new Map();
    /** @type {Map<number, Service>} */
    this.services = new Map();
    /**
     * Tasks by node.
     * @type {Map<number, number[]>}
     */
    this.columns = new Map();
    /**
     * Nodes whose tasks are not in their order.
     * @type {Set<number>}
     */
    this.unsorted = new Set();
    /**
     * Nodes whose tasks changed since the last call of `changes`.
     * @type {Set<number>}
     */
    this.dirty = new Set();
    /**
     * Numbers of the nodes in the order in which they are shown.
     * @type {number[]}
     */
    this.order = [];
    /** @type {Failure[]} */
    this.failures = [];
    /**
     * Live tasks by service.
     * @type {Map<number, Counts>}
     */
    this.counts = new Map();
    this.isReordered = true;
    this.used = 0;
    this.node = new Uint32Array(FIRST_CAPACITY);
    this.service = new Uint32Array(FIRST_CAPACITY);
    this.slot = new Uint32Array(FIRST_CAPACITY);
    this.look = new Uint8Array(FIRST_CAPACITY);
    this.state = new Uint8Array(FIRST_CAPACITY).fill(DELETED);
    this.id = new Uint8Array(FIRST_CAPACITY * ID_LENGTH);
  }

  /** @param {Names} names */
  setNames(names) {
    for (const number of names.gone.nodes) {
      this.nodes.delete(number);
    }
    for (const number of names.gone.services) {
      this.services.delete(number);
    }
    let isReordered = names.gone.nodes.length > 0;
    for (const node of names.nodes) {
      isReordered ||= this.nodes.get(node.number)?.name !== node.name;
      this.nodes.set(node.number, node);
      this.dirty.add(node.number);
    }
    for (const service of names.services) {
      this.services.set(service.number, service);
    }
    if (isReordered) {
      this.order = [...this.nodes.values()].sort(byName).map((node) => node.number);
      this.isReordered = true;
    }
  }

  /** @param {Uint8Array} records */
  setTasks(records) {
    const view = new DataView(records.buffer, records.byteOffset, records.byteLength);
    for (let at = 0; at + RECORD <= records.length; at += RECORD) {
      const task = view.getUint32(at, true);
      this.reserve(task + 1);
      this.remove(task);
      const node = view.getUint32(at + 4, true);
      const service = view.getUint32(at + 8, true);
      const state = records[at + 32] ?? DELETED;
      if (state > LAST_LIVE) {
        if (state >= FAILED && state !== DELETED) {
          this.failures.push({ service, node, state: STATES[state] ?? "failed" });
        }
        continue;
      }
      this.node[task] = node;
      this.service[task] = service;
      this.slot[task] = view.getUint32(at + 12, true);
      this.id.set(records.subarray(at + 16, at + 32), task * ID_LENGTH);
      this.state[task] = state;
      this.look[task] = look(state, records[at + 33] ?? 0, records[at + 34] ?? 0);
      this.add(task);
    }
  }

  /** @param {number} task */
  add(task) {
    this.count(task, 1);
    this.used += 1;
    const node = this.node[task] ?? NOWHERE;
    // No column shows tasks without a node. All tasks of a cluster may be among them, too many to
    // search for one.
    if (node === NOWHERE) {
      return;
    }
    const column = this.columns.get(node);
    if (column) {
      column.push(task);
    } else {
      this.columns.set(node, [task]);
    }
    this.unsorted.add(node);
    this.dirty.add(node);
  }

  /** @param {number} task */
  remove(task) {
    if (this.state[task] === DELETED) {
      return;
    }
    this.count(task, -1);
    this.used -= 1;
    this.state[task] = DELETED;
    const node = this.node[task] ?? NOWHERE;
    if (node === NOWHERE) {
      return;
    }
    const column = this.columns.get(node) ?? [];
    const place = column.indexOf(task);
    // The last task takes the free slot; the column is sorted before it is shown.
    const last = column.pop();
    if (last !== undefined && place < column.length) {
      column[place] = last;
    }
    this.unsorted.add(node);
    this.dirty.add(node);
  }

  /**
   * @param {number} task
   * @param {number} difference
   */
  count(task, difference) {
    const service = this.service[task] ?? NOWHERE;
    const counts = this.counts.get(service) ?? { running: 0, outdated: 0, waiting: 0, starting: 0 };
    switch (this.look[task]) {
      case RUNNING:
        counts.running += difference;
        break;
      case OUTDATED:
        counts.running += difference;
        counts.outdated += difference;
        break;
      case STARTING:
        counts.starting += difference;
        break;
      case WAITING:
        counts.waiting += difference;
        break;
    }
    this.counts.set(service, counts);
  }

  /**
   * Returns the tasks of a node, ordered by service and slot.
   * @param {number} node
   * @returns {number[]}
   */
  tasksOf(node) {
    const column = this.columns.get(node) ?? [];
    if (this.unsorted.delete(node)) {
      const { service, slot } = this;
      column.sort(
        (a, b) =>
          (service[a] ?? 0) - (service[b] ?? 0) || (slot[a] ?? 0) - (slot[b] ?? 0) || a - b,
      );
    }
    return column;
  }

  /** Returns the number of tasks of the fullest node. */
  most() {
    let most = 0;
    for (const node of this.order) {
      most = Math.max(most, this.columns.get(node)?.length ?? 0);
    }
    return most;
  }

  /** Returns the changed nodes and the failures since the last call. */
  changes() {
    const changes = {
      nodes: this.dirty,
      failures: this.failures,
      isReordered: this.isReordered,
    };
    this.dirty = new Set();
    this.failures = [];
    this.isReordered = false;
    return changes;
  }

  /**
   * Returns the id of a task in the daemon's spelling.
   * @param {number} task
   */
  idOf(task) {
    let value = 0n;
    for (const byte of this.id.subarray(task * ID_LENGTH, (task + 1) * ID_LENGTH)) {
      value = (value << 8n) | BigInt(byte);
    }
    return value.toString(36).padStart(25, "0");
  }

  /**
   * Returns true if a number names the task of this id.
   * @param {number} task
   * @param {string} id
   */
  has(task, id) {
    return this.state[task] !== DELETED && this.idOf(task) === id;
  }

  /**
   * Finds a task by its id.
   * @param {string} id
   * @returns {number | undefined}
   */
  find(id) {
    for (let task = 0; task < this.state.length; task += 1) {
      if (this.has(task, id)) {
        return task;
      }
    }
    return undefined;
  }

  /**
   * Returns the name of a task as lists show it.
   * @param {number} task
   */
  nameOf(task) {
    const service = this.services.get(this.service[task] ?? NOWHERE)?.name ?? "removed service";
    const slot = this.slot[task] ?? 0;
    return slot === 0 ? service : `${service}.${slot}`;
  }

  /**
   * Describes the state of a task in words.
   * @param {number} task
   */
  stateOf(task) {
    const state = STATES[this.state[task] ?? 0] ?? "";
    switch (this.look[task]) {
      case OUTDATED:
        return `${state}, earlier version`;
      case STOPPING:
        return "stopping";
      default:
        return state;
    }
  }

  /** @param {number} length */
  reserve(length) {
    if (length <= this.state.length) {
      return;
    }
    const capacity = Math.max(length, this.state.length * 2);
    this.node = grown(this.node, new Uint32Array(capacity));
    this.service = grown(this.service, new Uint32Array(capacity));
    this.slot = grown(this.slot, new Uint32Array(capacity));
    this.look = grown(this.look, new Uint8Array(capacity));
    this.state = grown(this.state, new Uint8Array(capacity).fill(DELETED));
    this.id = grown(this.id, new Uint8Array(capacity * ID_LENGTH));
  }
}

/**
 * Task that the page remembers. Its number is not enough: after the exit of the task it names another
 * one, and a new connection has other numbers.
 */
export class TaskReference {
  /**
   * @param {Model} model
   * @param {number} task
   */
  constructor(model, task) {
    this.model = model;
    this.id = model.idOf(task);
    /** @type {number | undefined} */
    this.task = task;
  }

  /**
   * Returns the number of the task, or undefined after its exit.
   * @param {Model} model
   * @returns {number | undefined}
   */
  numberIn(model) {
    if (model !== this.model) {
      this.model = model;
      this.task = model.find(this.id);
    } else if (this.task !== undefined && !model.has(this.task, this.id)) {
      this.task = undefined;
    }
    return this.task;
  }
}

/**
 * @template {Uint8Array | Uint32Array} T
 * @param {T} from
 * @param {T} to
 * @returns {T}
 */
function grown(from, to) {
  to.set(from);
  return to;
}

/**
 * @param {number} state
 * @param {number} desired
 * @param {number} flags
 */
function look(state, desired, flags) {
  if (desired >= SHUTDOWN) {
    return STOPPING;
  }
  if (state < ASSIGNED) {
    return WAITING;
  }
  if (state < LAST_LIVE) {
    return STARTING;
  }
  return flags & 1 ? OUTDATED : RUNNING;
}

const collator = new Intl.Collator("en", { numeric: true });

/**
 * Orders names as people do: node-2 before node-10.
 * @param {{ name: string, id: string }} a
 * @param {{ name: string, id: string }} b
 */
export function byName(a, b) {
  return collator.compare(a.name, b.name) || (a.id < b.id ? -1 : 1);
}
