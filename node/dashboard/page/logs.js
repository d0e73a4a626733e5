//! Log of one task, followed while its panel is open.

import { FrameReader } from "./frames.js";
import { request, stream } from "./requests.js";

/** Lines that the page keeps: older ones are in `wsw service logs`. */
const KEPT = 2000;
/** Content type of the output of a terminal, which has no frames. */
const RAW = "application/vnd.docker.raw-stream";
const STDERR = 2;
/** Distance from the end within which the log keeps scrolling, in pixels. */
const NEAR_END = 40;

export class Log {
  /** @param {HTMLElement} element */
  constructor(element) {
    this.element = element;
    this.abort = new AbortController();
  }

  /**
   * Shows the log of another task.
   * @param {string} task
   */
  async follow(task) {
    this.close();
    const abort = new AbortController();
    this.abort = abort;
    try {
      const response = await request(`/api/tasks/${task}/logs`, { signal: abort.signal });
      const isRaw = response.headers.get("content-type") === RAW;
      const decoder = new TextDecoder();
      const frames = new FrameReader((channel, content) => {
        this.append(new TextDecoder().decode(content), channel === STDERR);
      }, false);
      await stream(response, (chunk) => {
        this.extend(() => {
          if (isRaw) {
            this.append(decoder.decode(chunk, { stream: true }), false);
          } else {
            frames.push(chunk);
          }
        });
      });
    } catch (error) {
      if (!abort.signal.aborted) {
        this.extend(() => this.append(error instanceof Error ? error.message : String(error), true));
      }
    }
  }

  close() {
    this.abort.abort();
    this.element.replaceChildren();
  }

  /**
   * @param {string} text
   * @param {boolean} isError
   */
  append(text, isError) {
    const line = document.createElement("span");
    line.textContent = text;
    line.classList.toggle("stderr", isError);
    this.element.append(line);
  }

  /**
   * Adds lines, and keeps the end in view. The browser measures the log once for all of them.
   * @param {() => void} add
   */
  extend(add) {
    const { element } = this;
    const isAtEnd = element.scrollHeight - element.scrollTop - element.clientHeight < NEAR_END;
    add();
    while (element.childElementCount > KEPT) {
      element.firstElementChild?.remove();
    }
    if (isAtEnd) {
      element.scrollTop = element.scrollHeight;
    }
  }
}
