//! The list of services beside the picture, with the controls of the selected one.

import { RUNNING } from "./colors.js";
import { byName } from "./model.js";
import { request } from "./requests.js";

/** @typedef {import("./model.js").Model} Model */
/** @typedef {import("./model.js").Service} Service */
/** @typedef {import("./model.js").Counts} Counts */
/** @typedef {import("./painter.js").Painter} Painter */

/** Rows that are shown at once; the search finds the others. */
const SHOWN = 200;

const UPDATES = /** @type {Record<string, string>} */ ({
  updating: "Updating",
  paused: "Update paused",
  rollback_started: "Rolling back",
  rollback_paused: "Rollback paused",
});

/**
 * Elements of one row.
 * @typedef {object} Row
 * @property {HTMLLIElement} item
 * @property {HTMLButtonElement} button
 * @property {HTMLElement} swatch
 * @property {HTMLElement} name
 * @property {HTMLElement} count
 * @property {HTMLElement} bar
 * @property {HTMLElement} old
 * @property {HTMLElement} status
 */

export class Services {
  /**
   * @param {{ list: HTMLElement, search: HTMLInputElement, form: HTMLFormElement, more: HTMLElement }} elements
   * @param {(service: number | undefined) => void} select
   */
  constructor(elements, select) {
    this.elements = elements;
    this.select = select;
    /** @type {Map<number, Row>} */
    this.rows = new Map();
    /** @type {Service | undefined} */
    this.selected = undefined;
    elements.form.addEventListener("submit", (event) => {
      event.preventDefault();
      this.scale();
    });
  }

  /**
   * Updates the rows that differ.
   * @param {Model} model
   * @param {Painter} painter
   */
  show(model, painter) {
    const words = this.elements.search.value.trim().toLowerCase();
    const found = [...model.services.values()]
      .filter((service) => !service.removed && service.name.toLowerCase().includes(words))
      .sort(byName);
    const rows = found.slice(0, SHOWN).map((service) => {
      const row = this.rows.get(service.number) ?? this.create(service.number);
      const counts = model.counts.get(service.number);
      this.fill(row, service, counts, painter.colorsOf(service.number)[RUNNING] ?? "");
      return row.item;
    });
    const { list, more, form } = this.elements;
    const isSame = rows.length === list.children.length && rows.every((row, at) => list.children[at] === row);
    if (!isSame) {
      const focused = document.activeElement;
      list.replaceChildren(...rows);
      // A row loses the focus when it is put back.
      if (focused instanceof HTMLElement && list.contains(focused)) {
        focused.focus({ preventScroll: true });
      }
    }
    more.textContent = found.length > SHOWN ? `${found.length - SHOWN} more: search by name` : "";
    const known = this.selected && model.services.get(this.selected.number);
    if (this.selected && known?.id !== this.selected.id) {
      // It was removed, or its number has changed with a new connection.
      this.selected = [...model.services.values()].find((service) => service.id === this.selected?.id);
      this.select(this.selected?.number);
    } else {
      this.selected = known;
    }
    form.hidden = this.selected?.mode !== "replicated";
  }

  /**
   * Selects a service, or none if it is selected already.
   * @param {Service | undefined} service
   */
  toggle(service) {
    const isSame = service?.number === this.selected?.number;
    this.selected = isSame ? undefined : service;
    const { form } = this.elements;
    if (this.selected?.mode === "replicated") {
      field(form, "replicas").value = String(this.selected.replicas ?? 0);
      text(form, "legend", `Replicas of ${this.selected.name}`);
      text(form, "output", "");
    }
    this.select(this.selected?.number);
  }

  /**
   * @param {number} number
   * @returns {Row}
   */
  create(number) {
    const part = (/** @type {string} */ name) => {
      const element = document.createElement("span");
      element.className = name;
      return element;
    };
    const row = {
      item: document.createElement("li"),
      button: document.createElement("button"),
      swatch: part("swatch"),
      name: part("name"),
      count: part("count"),
      bar: part("bar"),
      old: part("old"),
      status: part("status"),
    };
    row.button.type = "button";
    const track = part("track");
    track.append(row.bar, row.old);
    row.button.append(row.swatch, row.name, row.count, track, row.status);
    row.item.append(row.button);
    this.rows.set(number, row);
    return row;
  }

  /**
   * @param {Row} row
   * @param {Service} service
   * @param {Counts | undefined} counts
   * @param {string} color
   */
  fill(row, service, counts, color) {
    const running = counts?.running ?? 0;
    const live = running + (counts?.starting ?? 0) + (counts?.waiting ?? 0);
    const isJob = service.mode.endsWith("-job");
    const wanted = isJob ? live : (service.replicas ?? live);
    const share = (/** @type {number} */ part) => `${Math.min(100, (100 * part) / Math.max(1, wanted))}%`;
    const isSelected = this.selected?.number === service.number;
    row.button.onclick = () => this.toggle(service);
    row.button.setAttribute("aria-pressed", String(isSelected));
    row.button.title = service.image;
    row.swatch.style.backgroundColor = color;
    row.bar.style.backgroundColor = color;
    row.bar.style.width = share(running - (counts?.outdated ?? 0));
    row.old.style.backgroundColor = color;
    row.old.style.width = share(counts?.outdated ?? 0);
    row.name.textContent = service.name;
    row.count.textContent = isJob
      ? `${running.toLocaleString()} running`
      : `${running.toLocaleString()} / ${wanted.toLocaleString()}`;
    row.status.textContent = status(service, counts);
  }

  async scale() {
    const service = this.selected;
    const { form } = this.elements;
    if (!service) {
      return;
    }
    const replicas = field(form, "replicas").value;
    const button = form.querySelector("button");
    button?.toggleAttribute("disabled", true);
    text(form, "output", "");
    try {
      await request(`/api/services/${service.id}/replicas/${replicas}`, { method: "POST" });
      text(form, "output", `Scaled to ${replicas}.`);
    } catch (error) {
      text(form, "output", error instanceof Error ? error.message : String(error));
    }
    button?.toggleAttribute("disabled", false);
  }
}

/**
 * Describes what happens to a service, if it is more than running.
 * @param {Service} service
 * @param {Counts | undefined} counts
 */
export function status(service, counts) {
  const update = UPDATES[service.update ?? ""];
  if (update) {
    return counts?.outdated ? `${update}: ${counts.outdated.toLocaleString()} left` : update;
  }
  if (counts?.waiting) {
    return `${counts.waiting.toLocaleString()} waiting for a node`;
  }
  if (counts?.starting) {
    return `${counts.starting.toLocaleString()} starting`;
  }
  return service.asleep ? "Asleep until a request" : "";
}

/**
 * @param {HTMLFormElement} form
 * @param {string} name
 */
function field(form, name) {
  return /** @type {HTMLInputElement} */ (form.elements.namedItem(name));
}

/**
 * Sets the text of an element in a form.
 * @param {HTMLFormElement} form
 * @param {string} selector
 * @param {string} content
 */
function text(form, selector, content) {
  const element = form.querySelector(selector);
  if (element) {
    element.textContent = content;
  }
}
