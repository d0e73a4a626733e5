//! The list of nodes with their usage.

import { h, panel } from "./dom.js";
import { address, counted, harmless } from "./format.js";
import { meters } from "./plots.js";
import { badge } from "./problems.js";

/** @typedef {import("./model.js").Model} Model */
/** @typedef {import("./model.js").Node} Node */
/** @typedef {import("./plots.js").Usage} Usage */

/** Nodes that are shown at once; the search finds the others. */
const SHOWN = 8;

/**
 * Chooses the nodes to show: first those that need attention, then the managers.
 * @param {Node[]} nodes in the order of their names
 */
export function shownNodes(nodes) {
  const rank = (/** @type {Node} */ node) => (node.state !== "ready" ? 0 : node.availability !== "active" ? 1 : node.manager ? 2 : 3);
  const first = new Set(nodes.toSorted((a, b) => rank(a) - rank(b)).slice(0, SHOWN));
  return nodes.length > SHOWN ? [...first] : nodes;
}

/** @param {Node} node */
export function nodeBadge(node) {
  if (node.state !== "ready") {
    return badge(node.state, "bad");
  }
  return node.availability === "active" ? badge("ready", "good") : badge(node.availability === "drain" ? "drained" : "paused", "warn");
}

/**
 * @param {Node} node
 * @param {Usage | undefined} usage
 */
export function roleOf(node, usage) {
  return usage?.leader === node.id ? "leader" : node.manager ? "manager" : "worker";
}

/**
 * @param {Model} model
 * @param {Node[]} nodes
 * @param {Usage | undefined} usage
 */
export function nodeList(model, nodes, usage) {
  const cards = shownNodes(nodes).map((node) => {
    const tasks = counted(model.tasksOf(node.number).length, "task");
    const about = [roleOf(node, usage), node.architecture, node.path ?? "direct", tasks];
    return h(
      "div.node",
      {},
      h("p.title", {}, h("a.name", { href: address("nodes", node.id) }, harmless(node.name)), nodeBadge(node)),
      h("p.faint", {}, harmless(about.join(" · "))),
      meters(usage?.nodes[node.id]),
    );
  });
  const more = nodes.length > SHOWN && h("p.more", {}, `${nodes.length - SHOWN} more: search by name`);
  return panel("Nodes", cards.length > 0 ? cards : h("p.more", {}, "No node matches."), more);
}
