//! The page: connects the stream of the picture with the canvas, the lists and the controls.
//!
//! Everything that users named is written with `textContent`, never as markup.

import { Activity } from "./activity.js";
import { DONE, FrameReader, NAMES, RESET, TASKS } from "./frames.js";
import { Keys } from "./keys.js";
import { Model, TaskReference } from "./model.js";
import { Painter } from "./painter.js";
import { Services } from "./panels.js";
import { RequestError, request, stream } from "./requests.js";
import { element, followTheme, logIn, sleep, visible } from "./surroundings.js";
import { TaskPanel } from "./task.js";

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
/** Age of the oldest event that a new page shows, in seconds. */
const EVENTS_SINCE = 900;

const canvas = /** @type {HTMLCanvasElement} */ (element("canvas"));
const space = element("space");
const painter = new Painter(canvas);
const activity = new Activity(element("activity"));
const task = new TaskPanel(() => {
  painter.task = undefined;
  redraw();
});
const services = new Services(
  {
    list: element("services"),
    search: /** @type {HTMLInputElement} */ (element("search")),
    form: /** @type {HTMLFormElement} */ (element("scale")),
    more: element("more"),
  },
  (service) => {
    painter.service = service;
    redraw();
  },
);

let model = new Model();
/** Differs from `model` only while a whole picture arrives. */
let incoming = model;
let isFrameRequested = false;
let isWhole = true;
let listsShown = 0;
let areListsDue = false;
/** Nodes or services have changed since the last request for events. */
let areNamesNew = false;
const decoder = new TextDecoder();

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
        model = incoming;
        isWhole = true;
      }
      requestFrame();
      break;
  }
}

/** Draws everything again, for a change of colours, size or selection. */
function redraw() {
  isWhole = true;
  listsShown = 0;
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
    painter.mark(failure.node, now);
    changes.nodes.add(failure.node);
  }
  for (const node of painter.unmark(now)) {
    changes.nodes.add(node);
  }
  const isResized = painter.fit(model, space.clientWidth, space.clientHeight);
  const all = isWhole || isResized || changes.isReordered;
  isWhole = false;
  painter.draw(model, all ? undefined : changes.nodes);
  canvas.dataset.tasks = String(model.used);
  if (now - listsShown >= LISTS_EVERY) {
    listsShown = now;
    showLists();
  } else if (!areListsDue) {
    areListsDue = true;
    setTimeout(() => {
      areListsDue = false;
      requestFrame();
    }, LISTS_EVERY);
  }
}

function showLists() {
  services.show(model, painter);
  activity.show();
  task.show(model);
  const nodes = [...model.nodes.values()];
  const ready = nodes.filter((node) => node.state === "ready").length;
  let running = 0;
  let others = 0;
  for (const counts of model.counts.values()) {
    running += counts.running;
    others += counts.starting + counts.waiting;
  }
  const isComplete = ready === nodes.length;
  element("nodes").textContent = isComplete
    ? ready.toLocaleString()
    : `${ready.toLocaleString()} of ${nodes.length.toLocaleString()}`;
  element("nodes").classList.toggle("bad", !isComplete);
  element("running").textContent = running.toLocaleString();
  element("starting").textContent = others.toLocaleString();
  element("empty").hidden = model.used > 0 || nodes.length === 0;
}

/** Follows the picture while the page is visible. */
async function follow() {
  const link = element("link");
  for (;;) {
    await visible();
    const abort = new AbortController();
    const hide = () => document.hidden && abort.abort();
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
 * Opens the panel of a task.
 * @param {number} number
 */
function open(number) {
  painter.task = new TaskReference(model, number);
  task.open(model, number);
  redraw();
}

/** Connects the controls with what they change. */
function addControls() {
  const keys = new Keys(canvas, painter, () => model, { open, close: () => task.close(), redraw });
  keys.listen();
  new ResizeObserver(redraw).observe(space);
  element("search").addEventListener("input", redraw);
  const modes = [element("by-service"), element("by-state")];
  for (const mode of modes) {
    mode.addEventListener("click", () => {
      painter.byState = mode.id === "by-state";
      for (const other of modes) {
        other.setAttribute("aria-pressed", String(other === mode));
      }
      element("legend").hidden = !painter.byState;
      redraw();
    });
  }
  followTheme((isDark) => {
    painter.setTheme(isDark);
    painter.states.forEach((color, look) => {
      const swatch = /** @type {HTMLElement | null} */ (document.querySelector(`#legend [data-look="${look}"]`));
      swatch?.style.setProperty("background-color", color);
    });
    redraw();
  });
  // Marks of failures end without a change of the cluster.
  setInterval(() => painter.marks.size > 0 && requestFrame(), 1000);
}

addControls();
const token = location.hash.slice(1);
// The token must not stay in the address: it would be part of bookmarks and screenshots.
history.replaceState(null, "", location.pathname);
// A new link in the same tab changes only this part.
addEventListener("hashchange", () => location.reload());
if (token) {
  await request("/login", { method: "POST", body: token }).catch(() => undefined);
}
await Promise.all([follow(), followEvents()]);
