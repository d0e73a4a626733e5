//! The map: each node is a column, and each task a cell. Connects the canvas with its controls.

import { Keys } from "./keys.js";
import { Painter } from "./painter.js";
import { element, followTheme } from "./surroundings.js";

/** @typedef {import("./model.js").Model} Model */

/** Height that the map takes at most before it scrolls, as a share of the window's. */
const HEIGHT = 0.62;

export class TaskMap {
  /**
   * @param {() => Model} model returns the current model
   * @param {(task: number) => void} open
   * @param {() => void} requestFrame
   */
  constructor(model, open, requestFrame) {
    this.canvas = /** @type {HTMLCanvasElement} */ (element("canvas"));
    this.painter = new Painter(this.canvas);
    /** The next frame draws all columns. */
    this.isWhole = true;
    const { painter } = this;
    const redraw = () => {
      this.isWhole = true;
      requestFrame();
    };
    new Keys(this.canvas, painter, model, { open, redraw }).listen();
    new ResizeObserver(redraw).observe(element("map"));
    const modes = [element("by-service"), element("by-state")];
    for (const mode of modes) {
      mode.addEventListener("click", () => {
        painter.byState = mode.id === "by-state";
        modes.forEach((other) => other.setAttribute("aria-pressed", String(other === mode)));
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
  }

  /**
   * Draws what has changed.
   * @param {Model} model
   * @param {ReturnType<Model["changes"]>} changes
   * @param {number} now
   */
  draw(model, changes, now) {
    const { painter } = this;
    for (const { node } of changes.failures) {
      painter.mark(node, now);
      changes.nodes.add(node);
    }
    painter.unmark(now).forEach((node) => changes.nodes.add(node));
    const width = element("space").clientWidth;
    if (width === 0) {
      // Another view hides it.
      this.isWhole = true;
      return;
    }
    const isResized = painter.fit(model, width, Math.floor(innerHeight * HEIGHT));
    painter.draw(model, this.isWhole || isResized || changes.isReordered ? undefined : changes.nodes);
    this.isWhole = false;
    this.canvas.dataset.tasks = String(model.used);
  }
}
