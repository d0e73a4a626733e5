//! The view of one node: its usage, warnings, and the services that have tasks on it.

import { nodeActions } from "./actions.js";
import { facts, h, panel, table } from "./dom.js";
import { bytes, counted, harmless, number, percent } from "./format.js";
import { byName } from "./model.js";
import { nodeBadge, roleOf } from "./nodes.js";
import { USAGE_EVERY } from "./overview.js";
import { meters } from "./plots.js";
import { badge } from "./problems.js";
import { serviceLink, status } from "./services.js";

/** @typedef {import("./app.js").Page} Page */
/** @typedef {import("./model.js").Node} Node */
/** @typedef {import("./plots.js").Usage} Usage */

const PATHS = /** @type {Record<string, string>} */ ({
  direct: "direct, through NAT",
  relayed: "relayed by the leader",
});

/**
 * @param {Page} page
 * @param {Node} node
 */
export function nodeView(page, node) {
  const { model } = page;
  /** @type {Usage | undefined} */
  const usage = page.answers.get(`/api/usage?nodes=${node.id}`, USAGE_EVERY);
  /** @type {Map<number, number>} */
  const counts = new Map();
  for (const task of model.tasksOf(node.number)) {
    const service = model.service[task] ?? 0;
    counts.set(service, (counts.get(service) ?? 0) + 1);
  }
  const services = [...counts.keys()].flatMap((service) => model.services.get(service) ?? []).sort(byName);
  const rows = services.map((service) => {
    const rates = usage?.services[service.name];
    return h(
      "tr",
      {},
      h("td", {}, serviceLink(page, service)),
      h("td", {}, badge(...status(service, model.counts.get(service.number)))),
      h("td.number", {}, number(counts.get(service.number) ?? 0)),
      h("td.number.optional", {}, rates ? percent(rates.cpu) : "–"),
      h("td.number.optional", {}, rates ? bytes(rates.memory) : "–"),
    );
  });
  const titles = ["Service", "State", "Tasks here.number", "CPU.number.optional", "Memory.number.optional"];
  const about = facts([
    ["Role", roleOf(node, usage)],
    ["Machine", harmless(`${node.architecture}, ${counted(node.cpus, "CPU")}`)],
    ["Address", harmless(node.address)],
    ["Path", PATHS[node.path ?? ""] ?? "direct"],
    ["Version", harmless(node.version)],
    ["ID", node.id],
    ["Warnings", node.problems.map((text) => h("div.warn", {}, harmless(text)))],
  ]);
  return [
    h(
      "div.heading.top",
      {},
      h("a.faint", { href: "#/" }, "Overview /"),
      h("h2", {}, harmless(node.name)),
      nodeBadge(node),
      h("span.actions", {}, page.mayChange() && nodeActions(node)),
    ),
    panel("Services", rows.length > 0 ? table(titles, rows) : h("p.more", {}, "No tasks run here.")),
    h("div.column.side", {}, panel("Usage", h("div.node", {}, meters(usage?.nodes[node.id]))), panel("Node", about)),
  ];
}
