//! The swarm's problems with their reasons and alerts, and the diagnosis of one service.

import { copyButton } from "./actions.js";
import { OUTDATED, RUNNING } from "./colors.js";
import { facts, h, panel } from "./dom.js";
import { address, ago, counted, harmless } from "./format.js";

/** @typedef {import("./model.js").Model} Model */
/** @typedef {import("./model.js").Service} Service */
/**
 * @typedef {object} Problem
 * @property {string} Object
 * @property {string} Key
 * @property {string} Name
 * @property {string} Kind
 * @property {boolean} Mild
 * @property {string} Summary
 * @property {string} Reason
 * @property {string} Advice
 * @property {string} Fix
 * @property {string[]} Services
 * @property {string} Since
 * @property {string} Messages
 */
/**
 * Answer of `/api/problems`.
 * @typedef {object} ProblemList
 * @property {Problem[]} Problems
 * @property {number} More
 * @property {Problem[]} Ending
 * @property {string[]} Receivers
 * @property {{ Name: string, Until: string }[]} Mutes
 * @property {string[]} Advice
 */

/**
 * Answer of `/api/services/ID/why`.
 * @typedef {object} Diagnosis
 * @property {string} Advice
 * @property {{ Reason: string, Names: string[], Count: number }[]} Nodes
 * @property {{ ID: string, Name: string, Node: string, State: string, Since: string, ExitCode: number | null, Health: string, Log: string[] } | null} Task
 * @property {string[]} Warnings
 * @property {Problem[]} [Further]
 */

/** Problems that the overview lists; the services and nodes below mark all. */
const SHOWN = 6;
export const PROBLEMS_EVERY = 2000;
/** Kinds of problems with which a service still runs, or will. */
export const MILD = new Set(["waiting", "degraded", "starting", "certificate expires"]);

/**
 * Gives each service the first problem of its volumes, routes and certificates. The picture has only that
 * of its tasks. Also counts the tasks that cannot be seen to run.
 * @param {Model} model
 * @param {ProblemList | undefined} list
 */
export function markServices(model, list) {
  const others = (list?.Problems ?? []).filter((it) => it.Object !== "service").reverse();
  const byService = new Map(others.flatMap((it) => it.Services.map((name) => [name, it])));
  for (const service of model.services.values()) {
    const found = byService.get(service.name);
    service.other = found && [found.Kind, found.Reason];
    service.unheard = 0;
  }
  const silent = [...model.nodes.values()].filter((node) => node.state !== "ready");
  for (const task of silent.flatMap((node) => [...model.tasksOf(node.number)])) {
    const service = model.services.get(model.service[task] ?? 0);
    if (service && (model.look[task] === RUNNING || model.look[task] === OUTDATED)) {
      service.unheard = (service.unheard ?? 0) + 1;
    }
  }
}

/**
 * @param {string} text
 * @param {string} tone `good`, `busy`, `warn`, `bad`, or empty
 */
export function badge(text, tone) {
  return h(`span.badge.${tone}`, {}, text);
}

/** @param {Problem} problem */
function problemRow(problem) {
  const [service] = problem.Services;
  const kind = { node: "nodes", machine: "nodes", release: "stacks", source: "stacks" }[problem.Object];
  const link = kind ? address(kind, problem.Key) : service && address("services", service);
  return h(
    "div.problem",
    {},
    badge(problem.Kind, problem.Mild ? "warn" : "bad"),
    link ? h("a.subject", { href: link }, harmless(problem.Name)) : h("span.subject", {}, harmless(problem.Name)),
    h("span.reason", {}, harmless(problem.Reason)),
    h("span.fix.faint", {}, `${harmless(problem.Advice)}: `, copyButton(harmless(problem.Fix))),
  );
}

/**
 * Lists the serious problems first. Without an answer, nothing says that there are none.
 * @param {ProblemList | undefined} list
 */
export function problemList(list) {
  if (!list) {
    return h("p.more", {}, "Waiting for the list of problems.");
  }
  const count = list.Problems.length + list.More;
  if (count === 0) {
    return h("p.calm", {}, "No problems.");
  }
  const rows = list.Problems.toSorted((a, b) => Number(a.Mild) - Number(b.Mild)).slice(0, SHOWN).map(problemRow);
  const more = count > SHOWN && h("p.more", {}, `and ${count - SHOWN} more: wsw alert ls`);
  return h("section.panel.problems", {}, h("h2", {}, counted(count, "problem")), rows, more);
}

/**
 * Shows who was told of what, and which safeguards are missing.
 * @param {ProblemList | undefined} list
 */
export function alertList(list) {
  if (!list) {
    return undefined;
  }
  const alerts = [...list.Problems.filter((it) => it.Since), ...list.Ending].slice(0, SHOWN);
  const lines = [
    ...alerts.map((it) => h("li", {}, harmless(it.Summary), h("span.faint", {}, ` · ${it.Kind ? `began ${ago(it.Since)}` : "ending"} · ${it.Messages}`))),
    ...list.Mutes.map((it) => h("li.warn", {}, `${harmless(it.Name) || "Everything"} is muted until ${new Date(it.Until).toLocaleString("en-GB")}`)),
    list.Receivers.length > 0 && h("li.faint", {}, `Receivers: ${list.Receivers.join(", ")}`),
    ...list.Advice.map((text) => h("li.faint", {}, `Advice: ${harmless(text)}`)),
  ];
  return panel("Alerts", h("ul.lines", {}, lines));
}

/**
 * Explains the problem of a service. The reason is there at once, the rest with the diagnosis.
 * @param {Service} service
 * @param {Diagnosis | undefined} found
 */
export function explanation(service, found) {
  const [kind = "", reason = ""] = service.problem ?? service.other ?? [];
  const task = found?.Task;
  const nodes = (found?.Nodes ?? []).map(({ Names, Count, Reason }) => {
    const more = Count > Names.length ? ` and ${Count - Names.length} more` : "";
    return h("div", {}, h("strong", {}, harmless(Names.join(", ") + more)), ` ${harmless(Reason)}`);
  });
  const code = typeof task?.ExitCode === "number" ? `, exit code ${task.ExitCode}` : "";
  return h(
    "section.panel.problems",
    {},
    h("h2", {}, "What is wrong"),
    facts([
      ["Problem", [badge(kind, MILD.has(kind) ? "warn" : "bad"), ` ${harmless(reason)}`]],
      ["Nodes", nodes],
      ["Task", task && harmless(`${task.Name} on ${task.Node}: ${task.State} ${ago(task.Since)}${code}`)],
      ["Health check", task && harmless(task.Health)],
      ["Last lines", task && task.Log.length > 0 && h("pre", {}, task.Log.map(harmless).join("\n"))],
      ["Missing", found && harmless(found.Warnings.join("; "))],
      ["What to do", found && harmless(found.Advice)],
      ["Also", (found?.Further ?? []).map((it) => h("div", {}, harmless(`${it.Summary}: ${it.Reason}`)))],
    ]),
  );
}
