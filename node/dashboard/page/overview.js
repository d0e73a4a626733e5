//! The first view: problems, services and nodes, of the swarm or of one stack.

import { h, patch } from "./dom.js";
import { harmless } from "./format.js";
import { nodeList, shownNodes } from "./nodes.js";
import { alertList, problemList } from "./problems.js";
import { routeTable, sourceTable, volumeTable } from "./resources.js";
import { releaseList, serviceTable } from "./services.js";
import { element } from "./surroundings.js";

/** @typedef {import("./app.js").Page} Page */
/** @typedef {import("./plots.js").Usage} Usage */
/** @typedef {import("./problems.js").ProblemList} ProblemList */

export const USAGE_EVERY = 4000;
/** Nodes up to which all are asked for their usage, so that the sums of services are known. */
const ALL_ASKED = 128;
/** Nodes from which the map comes before the services. */
const MANY_NODES = 12;

/**
 * @param {Page} page
 * @param {ProblemList | undefined} problems
 */
export function showOverview(page, problems) {
  const { model, place } = page;
  const words = (place.query.get("q") ?? "").trim().toLowerCase();
  const has = (/** @type {(string | null | undefined)[]} */ texts) => texts.some((text) => text?.toLowerCase().includes(words));
  const stack = place.kind === "stacks" ? place.name : undefined;
  const services = [...model.services.values()].filter(
    (it) => !it.removed && (!stack || it.stack === stack) && has([it.name, it.image, it.problem?.[0], ...it.routes]),
  );
  const all = model.order.flatMap((number) => model.nodes.get(number) ?? []);
  const found = all.filter((node) => has([node.name, node.state, node.architecture]));
  // A search for a service leaves the nodes as they are.
  const nodes = found.length === 0 && services.length > 0 ? all : found;
  const areAllAsked = all.length <= ALL_ASKED;
  const ids = shownNodes(nodes).map((node) => node.id);
  /** @type {Usage | undefined} */
  const usage = ids.length > 0 ? page.answers.get(areAllAsked ? "/api/usage" : `/api/usage?nodes=${ids}`, USAGE_EVERY) : undefined;
  const title = stack && h("div.heading", {}, h("a.faint", { href: "#/" }, "Overview /"), h("h2", {}, harmless(stack)));
  element("overview").classList.toggle("large", all.length > MANY_NODES);
  patch(element("problems"), title, problemList(problems));
  patch(element("services"), serviceTable(page, services, areAllAsked ? usage : undefined), releaseList(page, stack));
  // A search or a stack leaves the volumes and routes of its services.
  const names = (stack || words) && new Set(services.map((it) => it.name));
  const isShown = (/** @type {string[]} */ users) => !names || users.some((name) => names.has(name));
  const sources = sourceTable(page, (name) => (stack ? name === stack : has([name])));
  patch(element("resources"), sources, volumeTable(page, isShown), routeTable(page, isShown));
  patch(element("alerts"), alertList(problems));
  patch(element("nodes"), nodeList(model, nodes, usage));
}
