//! Pointer and keyboard on the canvas. What it shows is also spoken: names and states are written to a
//! live region.

import { harmless } from "./format.js";
import { cellAt } from "./layout.js";
import { TaskReference } from "./model.js";
import { element } from "./surroundings.js";

/** @typedef {import("./model.js").Model} Model */
/** @typedef {import("./painter.js").Painter} Painter */

/** Distance of the tooltip from the pointer, in pixels. */
const AWAY = 14;

/**
 * Effects of the keys.
 * @typedef {object} Actions
 * @property {(task: number) => void} open
 * @property {() => void} redraw
 */

export class Keys {
  /**
   * @param {HTMLCanvasElement} canvas
   * @param {Painter} painter
   * @param {() => Model} model returns the current model
   * @param {Actions} actions
   */
  constructor(canvas, painter, model, actions) {
    this.canvas = canvas;
    this.painter = painter;
    this.model = model;
    this.actions = actions;
    this.index = 0;
    this.place = 0;
  }

  listen() {
    const { canvas } = this;
    canvas.addEventListener("pointermove", (event) => this.point(event));
    canvas.addEventListener("pointerleave", () => this.hideTip());
    canvas.addEventListener("click", (event) => {
      const found = this.painter.find(this.model(), event.offsetX, event.offsetY);
      if (found?.task !== undefined) {
        this.index = this.model().order.indexOf(found.node);
        this.place = this.model().tasksOf(found.node).indexOf(found.task);
        this.actions.open(found.task);
      }
    });
    canvas.addEventListener("keydown", (event) => this.press(event));
  }

  /** @param {PointerEvent} event */
  point(event) {
    const model = this.model();
    const found = this.painter.find(model, event.offsetX, event.offsetY);
    this.canvas.style.cursor = found?.task === undefined ? "" : "pointer";
    if (!found) {
      this.hideTip();
      return;
    }
    const tip = element("tip");
    tip.textContent = describe(model, found.node, found.task);
    tip.hidden = false;
    const isRight = event.clientX > innerWidth / 2;
    tip.style.left = isRight ? "" : `${event.clientX + AWAY}px`;
    tip.style.right = isRight ? `${innerWidth - event.clientX + AWAY}px` : "";
    tip.style.top = `${event.clientY + AWAY}px`;
  }

  hideTip() {
    element("tip").hidden = true;
  }

  /** @param {KeyboardEvent} event */
  press(event) {
    const model = this.model();
    const { grid } = this.painter;
    const selected = this.painter.task?.numberIn(model);
    if (event.key === "Enter" && selected !== undefined) {
      this.actions.open(selected);
      return;
    }
    const steps = /** @type {Record<string, [number, number]>} */ ({
      ArrowLeft: [0, -1],
      ArrowRight: [0, 1],
      ArrowUp: [0, -grid.across],
      ArrowDown: [0, grid.across],
      PageUp: [-1, 0],
      PageDown: [1, 0],
    });
    const step = steps[event.key];
    if (!step || event.ctrlKey || event.altKey || event.metaKey || model.order.length === 0) {
      return;
    }
    event.preventDefault();
    this.move(model, step);
  }

  /**
   * Moves the selection by nodes and tasks. Without one, the task at its last position is selected.
   * @param {Model} model
   * @param {[number, number]} step
   */
  move(model, step) {
    const selected = this.painter.task?.numberIn(model);
    if (selected !== undefined) {
      // Tasks that came and went have moved it.
      const at = model.node[selected] ?? 0;
      this.index = model.order.indexOf(at);
      this.place = model.tasksOf(at).indexOf(selected);
    }
    const counts = model.order.map((node) => model.tasksOf(node).length);
    this.index = bounded(this.index, counts.length - 1);
    const count = counts[this.index] ?? 0;
    if (count > 0 && selected === undefined) {
      this.place = bounded(this.place, count - 1);
    } else {
      [this.index, this.place] = moved(counts, [this.index, this.place], step);
    }
    const node = model.order[this.index] ?? 0;
    const task = model.tasksOf(node)[this.place];
    this.painter.task = task === undefined ? undefined : new TaskReference(model, task);
    element("spoken").textContent = describe(model, node, task);
    const { y } = cellAt(this.painter.grid, this.index, this.place);
    const space = element("space");
    if (y < space.scrollTop || y > space.scrollTop + space.clientHeight - AWAY) {
      space.scrollTop = y - space.clientHeight / 2;
    }
    this.actions.redraw();
  }
}

/**
 * Returns the position after a step by nodes or by tasks. Beyond the end of a node follows the next one
 * with tasks: the others have no cell that could be selected.
 * @param {number[]} counts tasks of each node
 * @param {[number, number]} place node and task
 * @param {[number, number]} step
 * @returns {[number, number]}
 */
export function moved(counts, [index, place], [nodes, tasks]) {
  const last = (counts[index] ?? 0) - 1;
  const next = place + tasks;
  if (nodes === 0 && next >= 0 && next <= last) {
    return [index, next];
  }
  const direction = Math.sign(nodes + tasks);
  for (let other = index + direction; other >= 0 && other < counts.length; other += direction) {
    const count = counts[other] ?? 0;
    if (count > 0) {
      return [other, tasks < 0 ? count - 1 : 0];
    }
  }
  return [index, bounded(next, last)];
}

/**
 * @param {number} value
 * @param {number} last
 */
function bounded(value, last) {
  return Math.max(0, Math.min(value, last));
}

/**
 * Describes a node, or a task and its node.
 * @param {Model} model
 * @param {number} node
 * @param {number | undefined} task
 */
export function describe(model, node, task) {
  const found = model.nodes.get(node);
  const name = harmless(found?.name ?? "");
  if (task !== undefined) {
    return `${model.nameOf(task)} on ${name}: ${model.stateOf(task)}`;
  }
  const count = model.tasksOf(node).length;
  const words = [found?.manager ? "manager" : "worker", found?.state, `${count} task${count === 1 ? "" : "s"}`];
  if (found?.availability !== "active") {
    words.push(found?.availability);
  }
  return `${name}: ${words.join(", ")}`;
}
