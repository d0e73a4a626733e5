//! Problems of services and nodes with their reasons, and the diagnosis of one service.

import { facts, h } from "./dom.js";
import { address, ago, counted, harmless } from "./format.js";
import { byName } from "./model.js";

/** @typedef {import("./model.js").Model} Model */
/** @typedef {import("./model.js").Node} Node */
/** @typedef {import("./model.js").Service} Service */
/** @typedef {{ name: string, link: string, kind: string, reason: string, isMild: boolean }} Problem */

/**
 * Answer of `/api/services/ID/why`.
 * @typedef {object} Diagnosis
 * @property {string} Advice
 * @property {{ Reason: string, Names: string[], Count: number }[]} Nodes
 * @property {{ ID: string, Name: string, Node: string, State: string, Since: string, ExitCode: number | null, Health: string, Log: string[] } | null} Task
 * @property {string[]} Warnings
 */

/** Problems that the overview lists; the services and nodes below mark all. */
const SHOWN = 6;
/** Kinds of problems with which a service still runs, or will. */
export const MILD = new Set(["waiting", "degraded"]);

/**
 * Returns all problems, the serious ones first.
 * @param {Model} model
 * @returns {Problem[]}
 */
export function problemsOf(model) {
  const services = [...model.services.values()].filter((service) => service.problem).sort(byName);
  const ofServices = services.map(({ name, problem }) => {
    const [kind = "", reason = ""] = problem ?? [];
    return { name, link: address("services", name), kind, reason, isMild: MILD.has(kind) };
  });
  const nodes = [...model.nodes.values()].filter((node) => node.state !== "ready" || node.problems.length > 0);
  const ofNodes = nodes.sort(byName).map((node) => {
    const isMild = node.state === "ready";
    const reason = isMild ? node.problems.join("; ") : "The managers have no contact with this node.";
    return { name: node.name, link: address("nodes", node.id), kind: isMild ? "warning" : node.state, reason, isMild };
  });
  return [...ofServices, ...ofNodes].sort((a, b) => Number(a.isMild) - Number(b.isMild));
}

/**
 * @param {string} text
 * @param {string} tone `good`, `busy`, `warn`, `bad`, or empty
 */
export function badge(text, tone) {
  return h(`span.badge.${tone}`, {}, text);
}

/** @param {Problem[]} problems */
export function problemList(problems) {
  if (problems.length === 0) {
    return h("p.calm", {}, "No problems.");
  }
  const rows = problems.slice(0, SHOWN).map(({ name, link, kind, reason, isMild }) =>
    h(
      "a.problem",
      { href: link },
      badge(kind, isMild ? "warn" : "bad"),
      h("strong", {}, harmless(name)),
      h("span.reason", {}, harmless(reason)),
    ),
  );
  const more = problems.length > SHOWN && h("p.more", {}, `and ${problems.length - SHOWN} more`);
  return h("section.panel.problems", {}, h("h2", {}, counted(problems.length, "problem")), rows, more);
}

/**
 * Explains the problem of a service. The reason is there at once, the rest with the diagnosis.
 * @param {Service} service
 * @param {Diagnosis | undefined} found
 */
export function explanation(service, found) {
  const [kind = "", reason = ""] = service.problem ?? [];
  const task = found?.Task;
  const nodes = (found?.Nodes ?? []).map(({ Names, Count, Reason }) => {
    const more = Count > Names.length ? ` and ${Count - Names.length} more` : "";
    return h("div", {}, h("strong", {}, harmless(Names.join(", ") + more)), ` ${harmless(Reason)}`);
  });
  const code = typeof task?.ExitCode === "number" ? `, exit code ${task.ExitCode}` : "";
  return h(
    "section.panel.problems",
    {},
    h("h2", {}, "Why it is not running"),
    facts([
      ["Problem", [badge(kind, MILD.has(kind) ? "warn" : "bad"), ` ${harmless(reason)}`]],
      ["Nodes", nodes],
      ["Task", task && harmless(`${task.Name} on ${task.Node}: ${task.State} ${ago(task.Since)}${code}`)],
      ["Health check", task && harmless(task.Health)],
      ["Last lines", task && task.Log.length > 0 && h("pre", {}, task.Log.map(harmless).join("\n"))],
      ["Missing", found && harmless(found.Warnings.join("; "))],
      ["What to do", found?.Advice],
    ]),
  );
}
