//! Log of a service or a task: followed while it is shown, in the order of time, and searchable.

import { h } from "./dom.js";
import { harmless, number } from "./format.js";
import { FrameReader } from "./frames.js";
import { request, stream } from "./requests.js";
import { element, sleep } from "./surroundings.js";

/** Lines that the page keeps: older ones are in `wsw service logs`. */
const KEPT = 2000;
/** Characters of a line that are shown. */
const LONGEST = 4000;
/** Content type of the output of a terminal, which has no frames. */
const RAW = "application/vnd.docker.raw-stream";
const STDERR = 2;
/** Distance from the end within which the log keeps scrolling, in pixels. */
const NEAR_END = 40;
const RETRY = 3000;

/**
 * @typedef {object} Line
 * @property {string} time
 * @property {string} task
 * @property {string} text
 * @property {boolean} isError
 * @property {Element} [row]
 * @property {string} [shownFor] the task's name and the search that its row was made for
 */

/**
 * Reads a line of the daemon: the time, details that name the task, and the text.
 * @param {string} raw
 * @param {boolean} isError
 * @returns {Line}
 */
export function parse(raw, isError) {
  const [, time = "", details = "", text = raw] = /^(\d{4}\S+Z) (\S*) (.*)$/s.exec(raw) ?? [];
  const task = /swarm\.task\.id=(\w+)/.exec(details)?.[1] ?? "";
  return { time, task, text: harmless(text.slice(0, LONGEST)), isError };
}

/**
 * Splits a text at the search, whose matches are the odd parts. Case does not count.
 * @param {string} text
 * @param {string} search
 */
export function matches(text, search) {
  return search ? text.split(new RegExp(`(${search.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&")})`, "i")) : [text];
}

export class Log {
  /** @param {() => void} arrived */
  constructor(arrived) {
    this.arrived = arrived;
    this.path = "";
    this.abort = new AbortController();
    /** @type {Line[]} */
    this.lines = [];
    this.error = "";
  }

  /**
   * Follows another log; none with an empty path.
   * @param {string} path
   * @param {number} tail earlier lines of each task
   */
  follow(path, tail = 0) {
    if (path === this.path) {
      return;
    }
    this.path = path;
    this.abort.abort();
    this.abort = new AbortController();
    this.clear();
    if (path) {
      void this.read(`${path}?tail=${tail}`, this.abort.signal);
    }
  }

  clear() {
    [this.lines, this.error] = [[], ""];
    element("log").replaceChildren();
  }

  /**
   * Reads a log to its end, and again after each failure.
   * @param {string} path
   * @param {AbortSignal} signal
   */
  async read(path, signal) {
    while (!signal.aborted) {
      try {
        const response = await request(path, { signal });
        this.clear();
        await stream(response, this.receiver(response.headers.get("content-type") === RAW));
        return;
      } catch (error) {
        this.error = signal.aborted ? this.error : harmless(error instanceof Error ? error.message : String(error));
      }
      await sleep(RETRY);
    }
  }

  /** @param {boolean} isRaw */
  receiver(isRaw) {
    const decoder = new TextDecoder();
    const frames = new FrameReader((channel, content) => this.add(parse(decoder.decode(content), channel === STDERR)), false);
    let rest = "";
    return (/** @type {Uint8Array} */ chunk) => {
      if (isRaw) {
        const lines = (rest + decoder.decode(chunk, { stream: true })).split("\n");
        rest = (lines.pop() ?? "").slice(0, LONGEST);
        lines.forEach((line) => this.add(parse(line, false)));
      } else {
        frames.push(chunk);
      }
      this.arrived();
    };
  }

  /** @param {Line} line */
  add(line) {
    // Each node sends its own lines in order.
    this.lines.splice(this.lines.findLastIndex((known) => known.time <= line.time) + 1, 0, line);
    if (this.lines.length > KEPT) {
      this.lines.shift()?.row?.remove();
    }
  }

  /**
   * Updates the rows that are new or differ, and keeps the end in view.
   * @param {Map<string, string>} names of tasks
   * @param {string} search
   * @param {string} title
   */
  show(names, search, title) {
    const log = element("log");
    const isAtEnd = log.scrollHeight - log.scrollTop - log.clientHeight < NEAR_END;
    /** @type {Element | null} */
    let next = null;
    for (const line of this.lines.toReversed()) {
      const name = names.get(line.task) ?? line.task.slice(0, 12);
      if (!line.row || line.shownFor !== `${name} ${search}`) {
        const parts = matches(line.text, search);
        const clock = line.time && new Date(line.time).toLocaleTimeString("en-GB");
        const text = h(line.isError ? "span.stderr" : "span", {}, parts.map((part, at) => (at % 2 ? h("mark", {}, part) : part)));
        const row = h("div", { hidden: search !== "" && parts.length === 1 }, h("time", {}, clock), h("span.faint", {}, name), text);
        line.row?.remove();
        line.row = log.insertBefore(row, next);
        line.shownFor = `${name} ${search}`;
      }
      next = line.row;
    }
    if (isAtEnd) {
      log.scrollTop = log.scrollHeight;
    }
    const found = search ? `${number(log.querySelectorAll("div:not([hidden])").length)} of ` : "";
    element("log-title").textContent = title;
    element("log-count").textContent = this.error || `${found}${number(this.lines.length)} lines`;
  }
}
