//! Made-up clusters in the daemon's format, for tests.

import { DONE, NAMES, RESET, TASKS } from "../page/frames.js";

export const RUNNING = 8;
export const STARTING = 7;
export const FAILED = 11;
const RECORD = 36;
const NO_NAMES = { gone: { nodes: [], services: [] }, nodes: [], services: [] };

/**
 * Encodes one frame.
 * @param {number} kind
 * @param {Uint8Array} content
 */
export function frame(kind, content = new Uint8Array()) {
  const bytes = new Uint8Array(8 + content.length);
  bytes[0] = kind;
  new DataView(bytes.buffer).setUint32(4, content.length, true);
  bytes.set(content, 8);
  return bytes;
}

/**
 * Encodes task records.
 * @param {{ number: number, node: number, service: number, slot: number, id?: number, state?: number, desired?: number, isOutdated?: boolean }[]} tasks
 */
export function records(tasks) {
  const bytes = new Uint8Array(tasks.length * RECORD);
  const view = new DataView(bytes.buffer);
  tasks.forEach((task, at) => {
    const start = at * RECORD;
    view.setUint32(start, task.number, true);
    view.setUint32(start + 4, task.node, true);
    view.setUint32(start + 8, task.service, true);
    view.setUint32(start + 12, task.slot, true);
    view.setUint32(start + 28, task.id ?? task.number);
    bytes[start + 32] = task.state ?? RUNNING;
    bytes[start + 33] = task.desired ?? RUNNING;
    bytes[start + 34] = task.isOutdated ? 1 : 0;
  });
  return bytes;
}

/** @param {object} objects */
export function names(objects) {
  return new TextEncoder().encode(JSON.stringify({ ...NO_NAMES, ...objects }));
}

/** @param {number} number */
export function node(number, name = `node-${number + 1}`) {
  const id = `node${number}`;
  const about = { architecture: "x86_64", cpus: 4, address: "10.0.0.1:2377", version: "1", path: null, problems: [] };
  return { number, id, name, state: "ready", availability: "active", manager: number < 3, ...about };
}

/** @param {number} number */
export function service(number, name = `service-${number + 1}`, replicas = 10) {
  const id = String(number).padStart(25, "s");
  const state = { asleep: false, update: null, removed: false, stopped: false, problem: null, stack: null, ports: [], routes: [] };
  return { number, id, name, image: "app:1", mode: "replicated", replicas, ...state };
}

/**
 * Returns the frames of a cluster whose tasks are spread evenly.
 * @param {{ nodes: object[], services: object[], tasks: number }} cluster
 */
export function whole({ nodes, services, tasks }) {
  const rows = Array.from({ length: tasks }, (_, number) => ({
    number,
    node: number % nodes.length,
    service: number % services.length,
    slot: Math.floor(number / services.length) + 1,
  }));
  return Buffer.concat([
    frame(RESET),
    frame(NAMES, names({ nodes, services })),
    frame(TASKS, records(rows)),
    frame(DONE),
  ]);
}

/**
 * Returns the answers to the page's other requests, by the last word of their paths.
 * @param {string} text stands wherever users choose the words
 */
export function answers(text) {
  const rates = (at) => ({ cpu: 0.4 + Math.sin(at / 9) / 4, memory: 9e7 + at * 1e5, requests: 40 + (at % 7), errors: at === 150 ? 3 : 0 });
  const machine = { cpu: 0.3, memory: [3e9, 8e9], disk: [95e9, 100e9] };
  const since = new Date().toISOString();
  const task = { id: "t1", name: "web.1", node: "node0", state: "running", wanted: true, failed: false, since, error: "" };
  const history = Array.from({ length: 180 }, (_, at) => rates(at));
  const backup = { SentBytes: null, Last: { CreatedAt: since }, Error: "", Warning: "", Overdue: false, Plan: "scheduled" };
  const inTwoMonths = new Date(Date.now() + 60 * 86_400_000).toISOString();
  const failed = { ID: "t0", Name: "web.1", Node: text, State: "failed", Since: since, ExitCode: 1, Health: text, Log: [text] };
  return {
    usage: { leader: "node0", nodes: { node0: machine }, missing: 0, services: { web: rates(0) }, tasks: { t1: rates(0) }, history, step: 20 },
    overview: {
      tasks: [task, { ...task, id: "t0", state: "failed", wanted: false, failed: true, error: text }],
      more: 0,
      mounts: [{ kind: "volume", source: text, target: "/data", node: text }],
      wasm: false,
      previous: "app:0",
      rollback: [`environment ${text}`],
    },
    why: { Advice: "Read its log.", Nodes: [{ Reason: text, Names: [text], Count: 3 }], Task: failed, Warnings: [] },
    releases: [{ Stack: "shop", Number: 1, State: "complete", CreatedAt: since, Since: since, User: text, Commit: "", Error: "" }],
    volumes: [
      { Name: "shop_db", Node: text, Status: "ready", Size: 2e9, Services: ["web"], Backup: backup, Stray: false },
      { Name: "uploads", Node: "node-2", Status: "ready", Size: -1, Services: [], Backup: { ...backup, Last: null, Plan: "" }, Stray: false },
    ],
    sources: [{ Stack: "shop", Address: text, State: "failed", Commit: "0123456789", Release: 0, Error: text, Drift: [text] }],
    backups: { To: "/backups", Backup: backup, Check: backup },
    routes: { Routes: [{ URL: "https://shop.example", Service: "web", Error: "", Certificate: { Issuer: text, NotAfter: inTwoMonths, Error: "" } }] },
  };
}

/**
 * Returns the answer to `/api/problems`.
 * @param {[string, string, string, string][]} rows object, name, kind and reason
 */
export function problemList(rows = []) {
  const alert = { Since: new Date().toISOString(), Messages: "sent to phone", Advice: "Correct it", Fix: "wsw service update OPTIONS web" };
  const Problems = rows.map(([Object, Name, Kind, Reason]) => {
    return { Object, Key: Name, Name, Kind, Mild: false, Summary: `${Name}: ${Kind}`, Reason, Services: ["web"], ...alert };
  });
  return { Problems, More: 0, Ending: [], Receivers: ["phone"], Mutes: [], Advice: [] };
}
