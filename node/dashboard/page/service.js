//! The view of one service: its problem, plots, tasks, settings, releases and log.

import { copyButton, serviceActions } from "./actions.js";
import { facts, h, panel, table } from "./dom.js";
import { address, ago, bytes, counted, harmless, number, percent, quoted, withoutDigest } from "./format.js";
import { USAGE_EVERY } from "./overview.js";
import { plots } from "./plots.js";
import { badge, explanation } from "./problems.js";
import { releaseList, replicasOf, routeLinks, status } from "./services.js";

/** @typedef {import("./app.js").Page} Page */
/** @typedef {import("./model.js").Service} Service */
/** @typedef {import("./plots.js").Usage} Usage */

/**
 * Answer of `/api/services/ID/overview`.
 * @typedef {object} Details
 * @property {{ id: string, name: string, node: string | null, state: string, wanted: boolean, failed: boolean, since: string, error: string }[]} tasks
 * @property {number} more
 * @property {{ kind: string, source: string, target: string, node: string | null }[]} mounts
 * @property {boolean} wasm
 * @property {string | null} previous
 * @property {string[]} rollback
 */

const DETAILS_EVERY = 1500;
const DIAGNOSIS_EVERY = 3000;
/** Earlier lines of a log, which the service's tasks share. */
const LINES = 1000;

/**
 * @param {Page} page
 * @param {Service} service
 * @param {Details | undefined} details
 * @param {Usage | undefined} usage
 */
function taskTable(page, service, details, usage) {
  const nodes = new Map([...page.model.nodes.values()].map((node) => [node.id, node.name]));
  const chosen = page.place.query.get("task");
  const rows = (details?.tasks ?? []).map((task) => {
    const [isRunning, rates] = [task.state === "running", usage?.tasks[task.id]];
    const tone = task.failed ? "bad" : !task.wanted ? "" : isRunning ? "good" : "busy";
    const link = address("services", service.name, { task: task.id === chosen ? "" : task.id });
    const hasShell = isRunning && !details?.wasm;
    return h(
      task.wanted ? "tr" : "tr.faint",
      { "aria-current": task.id === chosen && "true" },
      h("td", {}, h("a.name", { href: link, title: "Show the log of this task" }, harmless(task.name))),
      h("td", {}, task.node && h("a", { href: address("nodes", task.node) }, harmless(nodes.get(task.node) ?? task.node))),
      h("td", {}, badge(task.state, tone)),
      h("td.faint.whole.optional", {}, ago(task.since)),
      h("td.number.optional", {}, rates ? percent(rates.cpu) : ""),
      h("td.number.optional", {}, rates ? bytes(rates.memory) : ""),
      h("td.wide", {}, harmless(task.error) || (hasShell && copyButton(`wsw exec -it ${quoted(harmless(task.name))} sh`))),
    );
  });
  const titles = ["Task", "Node", "State", "Since.optional", "CPU.number.optional", "Memory.number.optional"];
  const more = Boolean(details?.more) && h("p.more", {}, `${details?.more} more run`);
  return panel("Tasks", h("div.scrolls", {}, table([...titles, details?.wasm ? "Error.wide" : "Shell or error.wide"], rows)), more);
}

/**
 * @param {Service} service
 * @param {Details | undefined} details
 */
function settings(service, details) {
  const lines = (/** @type {(string | Node)[]} */ items) => items.map((item) => h("div", {}, item));
  const mounts = (details?.mounts ?? []).map(({ kind, source, target, node }) =>
    harmless(`${source || kind} at ${target}${node ? `, on ${node}` : ""}`),
  );
  return panel(
    "Settings",
    facts([
      ["Image", harmless(withoutDigest(service.image))],
      ["Runs as", details && `${details.wasm ? "WebAssembly" : "container"}, ${service.mode.replace("-", " ")}`],
      ["Routes", lines(routeLinks(service.routes))],
      ["Ports", service.ports.join(", ")],
      ["Volumes", lines(mounts)],
      ["Last update", service.update?.replace("_", " ")],
    ]),
  );
}

/**
 * @param {Page} page
 * @param {Service} service
 */
export function serviceView(page, service) {
  const { answers, log, model, place } = page;
  const path = `/api/services/${service.id}`;
  /** @type {Details | undefined} */
  const details = answers.get(`${path}/overview`, DETAILS_EVERY);
  /** @type {Usage | undefined} */
  const usage = answers.get(`/api/usage?service=${service.id}`, USAGE_EVERY);
  const counts = model.counts.get(service.number);
  const { running, wanted } = replicasOf(service, counts);
  const names = new Map(details?.tasks.map((task) => [task.id, harmless(task.name)]));
  const task = place.query.get("task");
  const tail = Math.ceil(LINES / Math.max(1, wanted));
  log.follow(task ? `/api/tasks/${encodeURIComponent(task)}/logs` : `${path}/logs`, task ? LINES : tail);
  log.show(names, place.query.get("q") ?? "", task ? `Log of ${names.get(task) ?? "one task"}` : "Log");
  const { stack } = service;
  const heading = h(
    "div.heading",
    {},
    h("a.faint", { href: "#/" }, "Overview /"),
    stack !== null && h("a.faint", { href: address("stacks", stack) }, `${harmless(stack)} /`),
    h("h2", {}, service.name),
    badge(...status(service, counts)),
    h("span.faint", {}, `${number(running)} of ${counted(wanted, "task")}`),
    h("span.actions", {}, page.mayChange() && serviceActions(service, details)),
  );
  const missing = usage?.missing && h("p.more", {}, `The plots lack ${counted(usage.missing, "node")}.`);
  const why = (service.problem ?? service.other) && explanation(service, answers.get(`${path}/why`, DIAGNOSIS_EVERY));
  return [
    h("div.column.top", {}, heading, why, plots(usage, service.name, page.colorOf(service), page.refresh), missing || undefined),
    taskTable(page, service, details, usage),
    h("div.column.side", {}, settings(service, details), stack !== null && releaseList(page, stack)),
  ];
}
