//! The page: connects the stream of the picture with the view that the address names.
//!
//! Everything that users named is written as text, never as markup (`dom.js`).

import { Activity, EVENTS_SINCE } from "./activity.js";
import { RUNNING, ofService } from "./colors.js";
import { h, patch } from "./dom.js";
import { address, harmless, number, placeOf } from "./format.js";
import { DONE, FrameReader, NAMES, RESET, TASKS } from "./frames.js";
import { Log } from "./logs.js";
import { TaskMap } from "./map.js";
import { Model } from "./model.js";
import { nodeView } from "./node.js";
import { showOverview } from "./overview.js";
import { PROBLEMS_EVERY, markServices } from "./problems.js";
import { Answers, RequestError, request, stream } from "./requests.js";
import { serviceView } from "./service.js";
import { latestReleases } from "./services.js";
import { element, logIn, sleep, visible } from "./surroundings.js";

/**
 * What views are made from.
 * @typedef {object} Page
 * @property {Model} model
 * @property {import("./format.js").Place} place
 * @property {Answers} answers
 * @property {Log} log
 * @property {(service: import("./model.js").Service) => string} colorOf
 * @property {() => boolean} mayChange
 * @property {() => void} refresh shows the view again at once
 */

/** Time before a new attempt after a lost connection, in milliseconds. */
const RETRY = 1500;
/** Time without data after which a connection is lost. The daemon sends some every 20 seconds at least. */
const SILENCE = 45_000;
/** Time between two updates of the lists: text that changes faster cannot be read. */
const LISTS_EVERY = 250;
/** Time between two requests for events while nodes and services change. */
const EVENTS_EVERY = 2000;
/** The same while they do not. Each request may cost a login, if the daemon is reached through ssh. */
const EVENTS_QUIET = 10_000;

/** Time after which the view is shown again without a change, for ages and usage. */
const TICK = 1000;
const SESSION_EVERY = 10_000;

const activity = new Activity(element("activity"));
const answers = new Answers(requestFrame);
const log = new Log(requestFrame);

let model = new Model();
/** Differs from `model` only while a whole picture arrives. */
let incoming = model;
let isFrameRequested = false;
let hasPicture = false;
let listsShown = -Infinity;
let areListsDue = false;
/** Nodes or services have changed since the last request for events. */
let areNamesNew = false;
const decoder = new TextDecoder();
const map = new TaskMap(() => model, open, requestFrame);

/**
 * @param {number} kind
 * @param {Uint8Array} content
 */
function receive(kind, content) {
  switch (kind) {
    case RESET:
      incoming = new Model();
      break;
    case NAMES:
      incoming.setNames(JSON.parse(decoder.decode(content)));
      areNamesNew = true;
      break;
    case TASKS:
      incoming.setTasks(content);
      break;
    case DONE:
      if (model !== incoming) {
        [model, hasPicture, listsShown] = [incoming, true, -Infinity];
      }
      requestFrame();
      break;
  }
}

function refresh() {
  listsShown = -Infinity;
  requestFrame();
}

function requestFrame() {
  if (!isFrameRequested) {
    isFrameRequested = true;
    requestAnimationFrame(frame);
  }
}

/** @param {number} now */
function frame(now) {
  isFrameRequested = false;
  const changes = model.changes();
  for (const failure of changes.failures) {
    const service = model.services.get(failure.service)?.name ?? "A removed service";
    const node = model.nodes.get(failure.node)?.name;
    const place = node ? ` on ${node}` : "";
    const end = failure.state === "failed" ? "failed" : `was ${failure.state}`;
    const key = `${failure.service} ${failure.state}`;
    activity.add(Date.now(), key, `${service}: a task${place} ${end}`, true);
  }
  if (now - listsShown >= LISTS_EVERY) {
    listsShown = now;
    showView();
  } else if (!areListsDue) {
    areListsDue = true;
    setTimeout(() => {
      areListsDue = false;
      requestFrame();
    }, LISTS_EVERY);
  }
  map.draw(model, changes, now);
}

function showView() {
  if (!hasPicture) {
    return;
  }
  const place = placeOf(location.hash);
  const isReadOnly = answers.get("/api/session", SESSION_EVERY)?.readOnly;
  /** @type {Page} */
  const page = {
    model,
    place,
    answers,
    log,
    refresh,
    colorOf: (service) => ofService(service.number, map.painter.isDark)[RUNNING] ?? "",
    mayChange: () => isReadOnly === false,
  };
  /** @type {import("./problems.js").ProblemList | undefined} */
  const problems = answers.get("/api/problems", PROBLEMS_EVERY);
  markServices(model, problems);
  const serious = problems?.Problems.filter((problem) => !problem.Mild).length ?? 0;
  document.title = [serious > 0 && `(${serious})`, place.kind !== "nodes" && harmless(place.name), "wsw"].filter(Boolean).join(" ");
  element("read-only").hidden = !isReadOnly;
  showTotals();
  const isOverview = place.kind === "" || place.kind === "stacks";
  const service = place.kind === "services" ? [...model.services.values()].find((it) => it.name === place.name && !it.removed) : undefined;
  const node = place.kind === "nodes" ? [...model.nodes.values()].find((it) => it.id === place.name) : undefined;
  element("overview").hidden = !isOverview;
  element("details").hidden = isOverview;
  element("logs").hidden = !service;
  if (!service) {
    log.follow("");
  }
  if (isOverview) {
    showOverview(page, problems);
    activity.show(latestReleases(page));
  } else {
    const missing = h("p.more", {}, `The swarm has no ${harmless(place.name)}. `, h("a", { href: "#/" }, "To the overview"));
    patch(element("view"), service ? serviceView(page, service) : node ? nodeView(page, node) : missing);
  }
}

function showTotals() {
  const nodes = [...model.nodes.values()];
  const services = [...model.services.values()].filter((service) => !service.removed);
  const counts = [...model.counts.values()];
  const running = counts.reduce((sum, it) => sum + it.running, 0);
  const totals = /** @type {const} */ ([
    ["Nodes", nodes.filter((node) => node.state === "ready").length, nodes.length],
    ["Services", services.filter((service) => !service.problem && !service.other).length, services.length],
    ["Tasks", services.reduce((sum, it) => sum - (it.unheard ?? 0), running), counts.reduce((sum, it) => sum + it.starting + it.waiting, running)],
  ]);
  const total = (/** @type {typeof totals[number]} */ [title, good, all]) =>
    h("div", {}, h("dt", {}, title), h("dd", {}, good === all ? number(all) : `${number(good)} of ${number(all)}`));
  patch(element("totals"), totals.map(total));
}

/** Follows the picture while the page is visible. */
async function follow() {
  const link = element("link");
  for (;;) {
    await visible();
    const abort = new AbortController();
    const hide = () => {
      if (document.hidden) {
        // A browser has six connections to a server for all of its tabs.
        abort.abort();
        log.follow("");
      }
    };
    document.addEventListener("visibilitychange", hide);
    let silence = setTimeout(() => abort.abort(), SILENCE);
    try {
      const response = await request("/api/picture", { signal: abort.signal });
      link.textContent = "Live";
      link.classList.remove("bad");
      const frames = new FrameReader(receive, true);
      await stream(response, (chunk) => {
        clearTimeout(silence);
        silence = setTimeout(() => abort.abort(), SILENCE);
        frames.push(chunk);
      });
      link.textContent = "Connecting";
    } catch (error) {
      if (error instanceof RequestError && error.status === 401) {
        await logIn();
        answers.forget(() => true);
        continue;
      }
      if (!document.hidden) {
        link.textContent = error instanceof RequestError ? error.message : "No connection";
        link.classList.add("bad");
      }
    } finally {
      document.removeEventListener("visibilitychange", hide);
      clearTimeout(silence);
      // After an error of the page itself, the connection would stay open.
      abort.abort();
    }
    if (!document.hidden) {
      await sleep(RETRY);
    }
  }
}

/** Asks for new events again and again. */
async function followEvents() {
  let since = `${Math.floor(Date.now() / 1000) - EVENTS_SINCE}`;
  for (;;) {
    await visible();
    areNamesNew = false;
    const asked = performance.now();
    try {
      const signal = AbortSignal.timeout(SILENCE);
      const answer = await (await request(`/api/events?since=${since}`, { signal })).text();
      for (const line of answer.split("\n").filter(Boolean)) {
        activity.addEvent(JSON.parse(line));
        // Numbers lose the last digits, with which the same event would come again.
        const nanos = BigInt(/"timeNano":(\d+)/.exec(line)?.[1] ?? 0) + 1n;
        since = `${nanos / 1_000_000_000n}.${String(nanos % 1_000_000_000n).padStart(9, "0")}`;
      }
      requestFrame();
    } catch {
      // The stream of the picture reports lost connections and logins.
    }
    do {
      await sleep(EVENTS_EVERY);
    } while (!areNamesNew && performance.now() - asked < EVENTS_QUIET);
  }
}

/**
 * Shows a task's service with the log of that task.
 * @param {number} task
 */
function open(task) {
  const service = model.services.get(model.service[task] ?? 0);
  location.hash = address("services", service?.name ?? "", { task: model.idOf(task) });
}

/** @param {string} id */
function input(id) {
  return /** @type {HTMLInputElement} */ (element(id));
}

/** Shows the place in the address. A token there logs in, and leaves it: it would be part of bookmarks. */
async function navigate() {
  const token = /^#(\w+)$/.exec(location.hash)?.[1];
  if (token) {
    history.replaceState(null, "", location.pathname);
    await request("/login", { method: "POST", body: token }).catch(() => undefined);
    answers.forget(() => true);
    /** @type {HTMLDialogElement} */ (element("login")).close();
  }
  const { kind, query } = placeOf(location.hash);
  input("search").value = kind === "services" ? "" : (query.get("q") ?? "");
  input("log-search").value = kind === "services" ? (query.get("q") ?? "") : "";
  element("tip").hidden = true;
  refresh();
}

/** @param {KeyboardEvent} event */
function press(event) {
  const { target } = event;
  if (event.ctrlKey || event.altKey || event.metaKey || document.querySelector("dialog[open]")) {
    return;
  }
  const isTyping = target instanceof HTMLInputElement;
  const links = [...document.querySelectorAll("main a.name, main a.subject")].filter((link) => link.getClientRects().length > 0);
  const step = { j: 1, k: -1 }[event.key];
  if (event.key === "Escape" && !(isTyping && target.value)) {
    location.hash = "#/";
  } else if (event.key === "Enter" && target === element("search")) {
    /** @type {HTMLElement | undefined} */ (links.find((link) => link.matches(".name")))?.click();
  } else if (event.key === "/" && !isTyping) {
    event.preventDefault();
    element(element("logs").hidden ? "search" : "log-search").focus();
  } else if (step && !isTyping) {
    /** @type {HTMLElement | undefined} */ (links[Math.max(0, links.findIndex((link) => link === target) + step)])?.focus();
  }
}

for (const id of ["search", "log-search"]) {
  element(id).addEventListener("input", () => {
    const { kind, name, query } = placeOf(location.hash);
    const stays = id === "log-search" || kind === "stacks";
    const parameters = { task: (stays && query.get("task")) || "", q: input(id).value };
    history.replaceState(null, "", address(stays ? kind : "", name, parameters));
    refresh();
  });
}
document.addEventListener("keydown", press);
addEventListener("hashchange", navigate);
setInterval(requestFrame, TICK);
await navigate();
await Promise.all([follow(), followEvents()]);
