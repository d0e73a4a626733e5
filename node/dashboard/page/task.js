//! Panel of one task: its node, state and log.

import { Log } from "./logs.js";
import { TaskReference } from "./model.js";
import { request } from "./requests.js";
import { element } from "./surroundings.js";

/** @typedef {import("./model.js").Model} Model */

export class TaskPanel {
  /** @param {() => void} closed is called when the panel was closed */
  constructor(closed) {
    this.panel = element("task");
    this.log = new Log(element("log"));
    this.closed = closed;
    /** @type {TaskReference | undefined} */
    this.task = undefined;
    this.hasEnded = false;
    this.place = "";
    this.state = "";
    /**
     * Image, and the reason of a problem: the picture does not contain them.
     * @type {(string | undefined)[]}
     */
    this.details = [];
    element("close").addEventListener("click", () => this.close());
  }

  /**
   * Opens the panel for a task.
   * @param {Model} model
   * @param {number} number
   */
  open(model, number) {
    const task = new TaskReference(model, number);
    if (task.id === this.task?.id) {
      return;
    }
    const node = model.nodes.get(model.node[number] ?? 0);
    this.task = task;
    this.hasEnded = false;
    this.place = node ? `on ${node.name}` : "";
    this.details = [];
    this.panel.hidden = false;
    element("task-name").textContent = model.nameOf(number);
    this.show(model);
    void this.log.follow(task.id);
    void this.inspect(task);
  }

  close() {
    if (this.panel.hidden) {
      return;
    }
    this.panel.hidden = true;
    this.task = undefined;
    this.log.close();
    this.closed();
  }

  /**
   * Shows the current state. The picture forgets a task at its exit, so the daemon is asked for the last
   * state and the reason.
   * @param {Model} model
   */
  show(model) {
    if (!this.task || this.hasEnded) {
      return;
    }
    const number = this.task.numberIn(model);
    this.hasEnded = number === undefined;
    this.state = number === undefined ? "ended" : model.stateOf(number);
    this.describe();
    if (this.hasEnded) {
      void this.inspect(this.task);
    }
  }

  /** @param {TaskReference} task */
  async inspect(task) {
    const { hasEnded } = this;
    try {
      const found = await (await request(`/api/tasks/${task.id}`)).json();
      if (this.task === task) {
        this.details = [found.Spec?.ContainerSpec?.Image, found.Status?.Err];
        this.state = (hasEnded && found.Status?.State) || this.state;
      }
    } catch (error) {
      // The cluster forgets exited tasks after a while; what is known about them stays.
      if (this.task === task && !hasEnded) {
        this.details = [error instanceof Error ? error.message : String(error)];
      }
    }
    this.describe();
  }

  describe() {
    element("task-facts").textContent = [this.place, this.state, ...this.details].filter(Boolean).join(" · ");
  }
}
