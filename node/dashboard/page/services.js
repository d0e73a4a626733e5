//! The table of services by their stacks, the state of one in words, and the releases of a stack.

import { h, panel, table } from "./dom.js";
import { address, ago, bytes, counted, harmless, number, percent, perSecond, withoutDigest } from "./format.js";
import { byName } from "./model.js";
import { bar } from "./plots.js";
import { MILD, badge } from "./problems.js";

/** @typedef {import("./app.js").Page} Page */
/** @typedef {import("./model.js").Counts} Counts */
/** @typedef {import("./model.js").Service} Service */
/** @typedef {import("./plots.js").Usage} Usage */
/** @typedef {{ Stack: string, Since: string, Number: number, State: string, CreatedAt: string, User: string, Commit: string, Error: string, Reach?: string, Remark?: string }} Release */

/** Rows that are shown at once; the search finds the others. */
const SHOWN = 200;
const SHOWN_RELEASES = 8;
const RELEASES_EVERY = 5000;

const UPDATES = /** @type {Record<string, string>} */ ({ updating: "updating", rollback_started: "rolling back" });

/**
 * Describes what a service does, and returns the tone of that. A problem hides everything else.
 * @param {Service} service
 * @param {Counts | undefined} counts
 * @returns {[string, string]}
 */
export function status(service, counts) {
  // The lines below have the numbers of a start.
  const [kind] = (service.problem?.[0] === "starting" ? undefined : service.problem) ?? service.other ?? [];
  if (kind) {
    return [kind, MILD.has(kind) ? "warn" : "bad"];
  }
  const update = UPDATES[service.update ?? ""];
  if (update) {
    return [counts?.outdated ? `${update}: ${number(counts.outdated)} left` : update, "busy"];
  }
  const starting = (counts?.waiting ?? 0) + (counts?.starting ?? 0);
  if (starting > 0) {
    return [`${number(starting)} starting`, "busy"];
  }
  if (service.problem) {
    return ["starting", "busy"];
  }
  if (counts?.running) {
    return ["running", "good"];
  }
  if (service.mode.endsWith("job")) {
    return service.scheduled ? ["scheduled", ""] : ["completed", "good"];
  }
  return [service.asleep ? "asleep" : service.stopped ? "stopped" : "idle", ""];
}

/**
 * Returns the numbers of running and of wanted tasks.
 * @param {Service} service
 * @param {Counts | undefined} counts
 */
export function replicasOf(service, counts) {
  const running = counts?.running ?? 0;
  const live = running + (counts?.starting ?? 0) + (counts?.waiting ?? 0);
  return { running: running - (service.unheard ?? 0), wanted: service.mode === "replicated" ? (service.replicas ?? 0) : live };
}

/**
 * Creates the links of routes. A host with a wildcard is no address.
 * @param {string[]} urls
 */
export function routeLinks(urls) {
  return urls.map((url) => {
    const text = harmless(url.replace(/^https:\/\//, ""));
    const isAddress = /^https?:\/\/[^*]+$/.test(url);
    return isAddress ? h("a.route", { href: url, target: "_blank", rel: "noreferrer" }, text) : h("span.route", {}, text);
  });
}

/**
 * @param {Page} page
 * @param {Service} service
 */
export function serviceLink(page, service) {
  const swatch = h("span.swatch", { style: `background: ${page.colorOf(service)}` });
  return h("a.name", { href: address("services", service.name) }, swatch, service.name);
}

/**
 * @param {Page} page
 * @param {Service} service
 * @param {Usage | undefined} usage
 */
function row(page, service, usage) {
  const counts = page.model.counts.get(service.number);
  const { running, wanted } = replicasOf(service, counts);
  const rates = usage?.services[service.name];
  const image = harmless(withoutDigest(service.image));
  const reached = [...routeLinks(service.routes), ...service.ports.map((port) => h("span.route", {}, port))];
  return h(
    "tr",
    {},
    h("td", {}, serviceLink(page, service)),
    h("td", {}, badge(...status(service, counts))),
    wanted === 0 && service.mode.endsWith("job")
      ? h("td.tasks.faint", {}, "–")
      : h("td.tasks", {}, `${number(running)} / ${number(wanted)}`, bar(running / Math.max(1, wanted), page.colorOf(service))),
    h("td.wide.faint.cut", { title: image }, image),
    h("td.wide.cut", {}, reached),
    h("td.number.optional", {}, rates ? percent(rates.cpu) : "–"),
    h("td.number.optional", {}, rates ? bytes(rates.memory) : "–"),
    h(`td.number.optional${rates?.errors ? ".bad" : ""}`, {}, rates?.requests ? perSecond(rates.requests) : "–"),
  );
}

/**
 * @param {Page} page
 * @param {Service[]} services
 * @param {Usage | undefined} usage
 */
export function serviceTable(page, services, usage) {
  const titles = ["Service", "State", "Tasks", "Image.wide", "Reached at.wide"];
  titles.push("CPU.number.optional", "Memory.number.optional", "Requests.number.optional");
  // Services with problems are never among those that are left out.
  const shown = services.toSorted((a, b) => Number(!a.problem) - Number(!b.problem) || byName(a, b)).slice(0, SHOWN);
  const stacks = [...new Set(shown.map((service) => service.stack))].sort((a, b) => Number(!a) - Number(!b) || String(a).localeCompare(String(b)));
  const rows = stacks.flatMap((stack) => {
    const own = shown.filter((service) => service.stack === stack).sort(byName);
    const name = stack === null ? "Without a stack" : h("a", { href: address("stacks", stack) }, harmless(stack));
    const title = h("th", { colspan: titles.length, scope: "rowgroup" }, name, h("span.faint", {}, counted(own.length, "service")));
    return [stacks.some(Boolean) && h("tr.group", {}, title), ...own.map((service) => row(page, service, usage))];
  });
  const more = services.length > SHOWN && h("p.more", {}, `${services.length - SHOWN} more: search by name`);
  const none = page.model.services.size === 0 ? "No services yet. Create one with wsw deploy or wsw service create." : "No service matches.";
  return panel("Services", services.length > 0 ? table(titles, rows) : h("p.more", {}, none), more);
}

/**
 * Returns the last releases of all stacks.
 * @param {Page} page
 * @returns {Release[]}
 */
export function latestReleases(page) {
  return page.answers.get("/api/releases", RELEASES_EVERY) ?? [];
}

/**
 * Creates the list of the last releases, of a stack or of all; nothing if there are none.
 * @param {Page} page
 * @param {string | undefined} stack
 */
export function releaseList(page, stack) {
  /** @type {Release[]} */
  const releases = stack ? (page.answers.get(`/api/stacks/${encodeURIComponent(stack)}/releases`, RELEASES_EVERY) ?? []) : latestReleases(page);
  const newest = stack ? releases.toSorted((a, b) => b.Number - a.Number) : releases;
  const lines = newest.slice(0, stack ? SHOWN_RELEASES : SHOWN_RELEASES / 2).map((release) => {
    const origin = [ago(release.CreatedAt), release.User, release.Commit.slice(0, 12)].filter(Boolean).join(" · ");
    const remark = release.Error || release.Remark;
    return h(
      "li",
      {},
      `${stack ? "Release" : harmless(release.Stack)} ${release.Number} `,
      badge(release.Reach ?? release.State, release.Error || release.Reach ? "warn" : ""),
      h("span.faint", {}, ` ${harmless(origin)}`),
      remark && h("div.faint", {}, harmless(remark)),
    );
  });
  return lines.length > 0 && panel(stack ? "Releases of the stack" : "Releases", h("ul.lines", {}, lines));
}
