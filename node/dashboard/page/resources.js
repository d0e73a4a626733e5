//! The tables of claimed volumes with their backups, of routes with their certificates, and of sources.

import { h, panel, table } from "./dom.js";
import { ago, bytes, duration, harmless } from "./format.js";
import { badge } from "./problems.js";
import { routeLinks } from "./services.js";

/** @typedef {import("./app.js").Page} Page */
/** @typedef {(services: string[]) => boolean} Filter */
/** @typedef {{ SentBytes: number | null, Last: { CreatedAt: string } | null, Error: string, Warning: string, Overdue: boolean, Plan: string }} Backup */
/** @typedef {{ Name: string, Node: string, Status: string, Size: number, Services: string[], Backup: Backup, Stray: boolean }} Volume */
/** @typedef {{ Issuer: string, NotAfter: string, Error: string }} Certificate */
/** @typedef {{ URL: string, Service: string, Error: string, Certificate: Certificate | null }} Route */
/** @typedef {{ Stack: string, Address: string, State: string, Commit: string, Release: number, Error: string, Drift: string[] }} Source */

const SHOWN = 50;
const SHORT_COMMIT = 7;
/** @type {Record<string, string>} Tones of the states of a source in which it is not at work. */
const SOURCE_TONES = { current: "good", paused: "", retrying: "warn", failed: "bad", "rolled back": "bad" };
const LISTS_EVERY = 5000;

/**
 * Describes the backups of a volume or of the swarm, and returns the tone of that.
 * @param {Backup} backup
 * @returns {[string, string]}
 */
export function backupState(backup) {
  const last = backup.Last && ago(backup.Last.CreatedAt);
  if (backup.Plan === "off") {
    return ["opted out", ""];
  }
  if (backup.SentBytes !== null) {
    return ["backing up", "busy"];
  }
  if (backup.Overdue || backup.Error || backup.Warning) {
    return [`${backup.Overdue ? "overdue" : "failed"}, ${last ? `last ${last}` : "none yet"}`, "bad"];
  }
  if (backup.Plan !== "scheduled") {
    return [last ? `${last}, no schedule` : "no backup", "warn"];
  }
  return last ? [last, "good"] : ["none yet", "warn"];
}

/**
 * @param {Certificate | null} certificate
 * @returns {[string, string]}
 */
export function certificateState(certificate) {
  if (!certificate?.NotAfter) {
    return !certificate ? ["no TLS", ""] : certificate.Error ? ["none", "bad"] : ["ordered", "busy"];
  }
  const left = (Date.parse(certificate.NotAfter) - Date.now()) / 1000;
  return left <= 0 ? ["expired", "bad"] : [`${duration(left)} left`, certificate.Error ? "warn" : "good"];
}

/** @param {unknown[]} all */
function rest(all) {
  return all.length > SHOWN && h("p.more", {}, `${all.length - SHOWN} more: search for their service`);
}

/**
 * @param {Page} page
 * @param {Filter} isShown
 */
export function volumeTable(page, isShown) {
  /** @type {Volume[]} */
  const all = page.answers.get("/api/volumes", LISTS_EVERY) ?? [];
  /** @type {{ To: string, Backup: Backup, Check: Backup } | undefined} */
  const swarm = page.answers.get("/api/backups", LISTS_EVERY);
  const volumes = all.filter((it) => !it.Stray && isShown(it.Services));
  const rows = volumes.slice(0, SHOWN).map(({ Name, Node, Status, Size, Services, Backup }) =>
    h(
      "tr",
      {},
      h("td.breaks", {}, harmless(Name), Status !== "ready" && h("div.warn", {}, Status)),
      h("td.breaks", {}, harmless(Node)),
      h("td.faint.optional", {}, Services.join(", ")),
      h("td.number.optional", {}, Size < 0 ? "–" : bytes(Size)),
      h("td", { title: harmless(Backup.Error) }, badge(...backupState(Backup))),
    ),
  );
  const checked = swarm?.Check.Error ? "It cannot be read back." : swarm?.Check.Last ? `Read back ${ago(swarm.Check.Last.CreatedAt)}.` : "Not read back yet.";
  const own = swarm?.To && h("p.more", {}, "The swarm's state and images: ", badge(...backupState(swarm.Backup)), ` ${checked}`);
  const titles = ["Volume", "Node", "Services.optional", "Size.number.optional", "Backup"];
  return Boolean(rows.length > 0 || own) && panel("Volumes and backups", rows.length > 0 && table(titles, rows), rest(volumes), own);
}

/**
 * @param {Page} page
 * @param {Filter} isShown
 */
export function routeTable(page, isShown) {
  /** @type {Route[]} */
  const all = page.answers.get("/api/routes", LISTS_EVERY)?.Routes ?? [];
  const routes = all.filter((it) => isShown([it.Service]));
  const rows = routes.slice(0, SHOWN).map((route) =>
    h(
      "tr",
      {},
      h("td.breaks", {}, routeLinks([route.URL]), route.Error && h("div.bad", {}, `disabled: ${harmless(route.Error)}`)),
      h("td.breaks.optional", {}, route.Service),
      h("td.faint.optional", {}, harmless(route.Certificate?.Issuer.replace(/^https:\/\/([^/]+).*/, "$1") ?? "")),
      h("td", { title: harmless(route.Certificate?.Error ?? "") }, badge(...certificateState(route.Certificate))),
    ),
  );
  return rows.length > 0 && panel("Routes and certificates", table(["Route", "Service.optional", "Issuer.optional", "Certificate"], rows), rest(routes));
}

/**
 * @param {Page} page
 * @param {(stack: string) => boolean} isShown
 */
export function sourceTable(page, isShown) {
  /** @type {Source[]} */
  const all = page.answers.get("/api/sources", LISTS_EVERY) ?? [];
  const sources = all.filter((it) => isShown(it.Stack));
  const rows = sources.slice(0, SHOWN).map(({ Stack, Address, State, Commit, Release, Error, Drift }) =>
    h(
      "tr",
      {},
      h("td.breaks", {}, harmless(Stack), Error && h("div.bad", {}, harmless(Error))),
      h("td.breaks.faint.optional", {}, harmless(Address)),
      h("td", {}, Commit.slice(0, SHORT_COMMIT)),
      h("td.number.optional", {}, Release > 0 ? String(Release) : "–"),
      h("td.breaks", {}, badge(State, SOURCE_TONES[State] ?? "busy"), Drift.length > 0 && h("div.warn", {}, `drift: ${harmless(Drift.join(", "))}`)),
    ),
  );
  return rows.length > 0 && panel("Sources", table(["Stack", "Address.optional", "Commit", "Release.number.optional", "State"], rows), rest(sources));
}
