//! Draws the picture on a canvas.
//!
//! Columns that did not change are not drawn again, so a change on a few nodes costs the same in a large
//! cluster as in a small one.

import { FILL, OUTDATED, RUNNING, ofService, ofStates } from "./colors.js";
import { harmless } from "./format.js";
import { arrange, cellAt, columnAt, hit } from "./layout.js";
import { Strip } from "./strip.js";

/** @typedef {import("./model.js").Model} Model */
/** @typedef {import("./model.js").TaskReference} TaskReference */

/** Share of a cell that stays free around a task. */
const CELL_GAP = 0.16;
/** Space between two names. */
const NAME_GAP = 16;
/** Cells from this size on have round corners; smaller ones are written as pixels. */
const ROUND_FROM = 10;
/** Time for which a failed task marks its node, in milliseconds. */
const MARKED = 6000;
/** Largest height of a canvas that all browsers draw, in their own pixels. */
const LARGEST_SIDE = 16000;
/** Largest number of pixels of a canvas that phones draw. */
const LARGEST_AREA = 16_000_000;

/** Colours of everything but tasks; the style sheet has them. */
const VARIABLES = /** @type {const} */ (["--text", "--faint", "--line", "--warn", "--bad", "--accent"]);

export class Painter {
  /** @param {HTMLCanvasElement} canvas */
  constructor(canvas) {
    const context = canvas.getContext("2d");
    if (!context) {
      throw new Error("This browser has no canvas.");
    }
    this.canvas = canvas;
    this.context = context;
    this.strip = new Strip(context);
    this.scale = 1;
    this.grid = arrange(0, 0, 1, 1);
    this.byState = false;
    this.isDark = false;
    this.space = { width: 0, height: 0 };
    /**
     * Task with a frame.
     * @type {TaskReference | undefined}
     */
    this.task = undefined;
    /**
     * Its number while columns are drawn.
     * @type {number | undefined}
     */
    this.framed = undefined;
    /**
     * Nodes with a recent failure, and the time until which they are marked.
     * @type {Map<number, number>}
     */
    this.marks = new Map();
    /** @type {Map<number, string[]>} */
    this.palette = new Map();
    /** @type {string[]} */
    this.states = [];
    /** @type {Record<string, string>} */
    this.colors = {};
    this.setTheme(false);
  }

  /** @param {boolean} isDark */
  setTheme(isDark) {
    this.isDark = isDark;
    this.palette.clear();
    this.states = ofStates(isDark);
    const { style } = this.canvas;
    const shown = getComputedStyle(this.canvas);
    // The system's high-contrast colours would replace that of the property.
    style.setProperty("forced-color-adjust", "none");
    for (const name of VARIABLES) {
      // A variable has a colour for each theme, a property that uses it only the one that is shown.
      style.color = `var(${name})`;
      this.colors[name] = shown.color;
    }
    style.removeProperty("color");
    style.removeProperty("forced-color-adjust");
  }

  /**
   * Marks a node whose task has failed.
   * @param {number} node
   * @param {number} now
   */
  mark(node, now) {
    this.marks.set(node, now + MARKED);
  }

  /**
   * Removes old marks and returns their nodes.
   * @param {number} now
   */
  unmark(now) {
    const old = [...this.marks].filter(([, until]) => until <= now).map(([node]) => node);
    for (const node of old) {
      this.marks.delete(node);
    }
    return old;
  }

  /**
   * Fits the grid to the space. Returns true if all columns must be drawn.
   * @param {Model} model
   * @param {number} width
   * @param {number} height
   */
  fit(model, width, height) {
    const grid = arrange(model.order.length, model.most(), width, height);
    const isSame =
      JSON.stringify(grid) === JSON.stringify(this.grid) &&
      this.space.width === width &&
      this.space.height === height;
    if (isSame) {
      return false;
    }
    this.grid = grid;
    this.space = { width, height };
    const { total } = grid;
    const largest = Math.min(LARGEST_SIDE / total, Math.sqrt(LARGEST_AREA / (total * width)));
    const scale = Math.min(window.devicePixelRatio || 1, largest);
    this.canvas.width = Math.round(width * scale);
    this.canvas.height = Math.round(total * scale);
    this.canvas.style.height = `${total}px`;
    this.context.setTransform(scale, 0, 0, scale, 0, 0);
    this.scale = scale;
    return true;
  }

  /**
   * Draws the columns of some nodes, or all.
   * @param {Model} model
   * @param {Set<number> | undefined} nodes
   */
  draw(model, nodes) {
    this.framed = this.task?.numberIn(model);
    if (!nodes) {
      this.context.clearRect(0, 0, this.space.width, this.grid.total);
    }
    if (this.grid.cell < ROUND_FROM) {
      for (let first = 0; first < model.order.length; first += this.grid.columns) {
        this.drawBand(model, first, nodes);
      }
      return;
    }
    model.order.forEach((node, index) => {
      if (!nodes || nodes.has(node)) {
        this.drawColumn(model, node, index);
      }
    });
  }

  /**
   * Draws the columns of a band from the first to the last that has changed.
   * @param {Model} model
   * @param {number} first index of the band's first node
   * @param {Set<number> | undefined} nodes
   */
  drawBand(model, first, nodes) {
    const { grid, strip } = this;
    const band = model.order.slice(first, first + grid.columns);
    const hasChanged = (/** @type {number} */ node) => !nodes || nodes.has(node);
    const begin = band.findIndex(hasChanged);
    if (begin < 0) {
      return;
    }
    const changed = band.slice(begin, band.findLastIndex(hasChanged) + 1);
    const { x, y } = columnAt(grid, first + begin);
    const right = x + changed.length * grid.width - 1;
    strip.begin({ left: x - 1, top: y, right, bottom: y + grid.height }, this.scale);
    const size = grid.cell * (1 - CELL_GAP);
    /** @type {{ x: number, y: number } | undefined} */
    let framed;
    changed.forEach((node, at) => {
      model.tasksOf(node).forEach((task, place) => {
        const look = model.look[task] ?? 0;
        const service = model.service[task] ?? 0;
        const cell = cellAt(grid, first + begin + at, place);
        const side = size * (FILL[look] ?? 1);
        const margin = (size - side) / 2;
        const color = this.colorsOf(service)[look] ?? "";
        strip.fill(cell.x + margin, cell.y + margin, side, color);
        if (task === this.framed) {
          framed = cell;
        }
      });
    });
    strip.put();
    changed.forEach((node, at) => this.drawHeader(model, node, x + at * grid.width, y));
    if (framed) {
      this.drawFrame(framed, size);
    }
  }

  /**
   * @param {Model} model
   * @param {number} node
   * @param {number} index
   */
  drawColumn(model, node, index) {
    const { context, grid } = this;
    const { x, y } = columnAt(grid, index);
    context.clearRect(x - 1, y, grid.width, grid.height);
    this.drawHeader(model, node, x, y);
    const size = grid.cell * (1 - CELL_GAP);
    const tasks = model.tasksOf(node);
    for (let place = 0; place < tasks.length; place += 1) {
      const task = tasks[place] ?? 0;
      const look = model.look[task] ?? 0;
      const service = model.service[task] ?? 0;
      const cell = cellAt(grid, index, place);
      const side = size * (FILL[look] ?? 1);
      const margin = (size - side) / 2;
      context.fillStyle = this.colorsOf(service)[look] ?? "";
      context.beginPath();
      context.roundRect(cell.x + margin, cell.y + margin, side, side, side / 6);
      context.fill();
      if (look === OUTDATED) {
        // A paler colour alone is hard to see in single large cells.
        context.fillStyle = this.colorsOf(service)[RUNNING] ?? "";
        context.fillRect(cell.x, cell.y + size - 2, size, 2);
      }
      if (task === this.framed) {
        this.drawFrame(cell, size);
      }
    }
  }

  /**
   * Frames a cell.
   * @param {{ x: number, y: number }} cell
   * @param {number} size
   */
  drawFrame(cell, size) {
    this.context.strokeStyle = this.colors["--text"] ?? "";
    this.context.lineWidth = this.grid.cell >= ROUND_FROM ? 2 : 1;
    this.context.strokeRect(cell.x - 0.5, cell.y - 0.5, size + 1, size + 1);
  }

  /** @param {number} service */
  colorsOf(service) {
    if (this.byState) {
      return this.states;
    }
    let colors = this.palette.get(service);
    if (!colors) {
      colors = ofService(service, this.isDark);
      this.palette.set(service, colors);
    }
    return colors;
  }

  /**
   * Draws the name of a node and the line below it, whose colour is the node's state.
   * @param {Model} model
   * @param {number} node
   * @param {number} x
   * @param {number} y
   */
  drawHeader(model, node, x, y) {
    const { context, grid, colors } = this;
    const found = model.nodes.get(node);
    const isBad = found?.state !== "ready" || this.marks.has(node);
    const isPaused = found?.availability !== "active";
    const color = colors[isBad ? "--bad" : isPaused ? "--warn" : "--line"] ?? "";
    const width = grid.isNamed ? grid.width - NAME_GAP : (grid.across - CELL_GAP) * grid.cell;
    context.fillStyle = color;
    const line = grid.isNamed ? 2 : isBad || isPaused ? 2 : 1;
    context.fillRect(x, y + grid.header - (grid.isNamed ? 7 : 3), width, line);
    if (!grid.isNamed || !found) {
      return;
    }
    context.font = "500 12px system-ui, sans-serif";
    context.textBaseline = "alphabetic";
    context.fillStyle = (isBad ? colors["--bad"] : colors["--text"]) ?? "";
    context.fillText(shortened(harmless(found.name), width, (text) => context.measureText(text).width), x, y + 13);
  }

  /**
   * Finds the node and the task at a point of the canvas.
   * @param {Model} model
   * @param {number} x
   * @param {number} y
   */
  find(model, x, y) {
    const place = hit(this.grid, x, y);
    const node = place && model.order[place.index];
    if (!place || node === undefined) {
      return undefined;
    }
    return { node, task: place.place < 0 ? undefined : model.tasksOf(node)[place.place] };
  }
}

/**
 * Shortens a text in its middle, because the ends of host names differ most.
 * @param {string} text
 * @param {number} width
 * @param {(text: string) => number} measure
 */
export function shortened(text, width, measure) {
  if (measure(text) <= width) {
    return text;
  }
  const letters = [...text];
  for (let kept = letters.length - 1; kept > 1; kept -= 1) {
    const head = Math.floor(kept / 2);
    const short = `${letters.slice(0, head).join("")}…${letters.slice(letters.length - (kept - head)).join("")}`;
    if (measure(short) <= width) {
      return short;
    }
  }
  return "…";
}
