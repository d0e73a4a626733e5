//! Changes of services and nodes, each after a confirmation, and commands to copy.

import { h } from "./dom.js";
import { harmless, withoutDigest } from "./format.js";
import { request } from "./requests.js";
import { element } from "./surroundings.js";

/** @typedef {import("./model.js").Node} Node */
/** @typedef {import("./model.js").Service} Service */

/** Time for which a notice is shown, in milliseconds. */
const NOTICED = 4000;
let hiding = 0;

/** @param {string} text */
function notify(text) {
  const notice = element("notice");
  notice.textContent = text;
  clearTimeout(hiding);
  hiding = setTimeout(() => notice.replaceChildren(), NOTICED);
}

/**
 * Creates a button that asks before it sends its request. The dialog stays open after a refusal.
 * @param {string} verb
 * @param {string} name of the service or node
 * @param {string} effect
 * @param {string} path
 * @param {number} [replicas] asks for a number, which becomes the last part of the path
 */
function action(verb, name, effect, path, replicas) {
  const onclick = () => {
    const dialog = /** @type {HTMLDialogElement} */ (element("confirm"));
    const input = /** @type {HTMLInputElement} */ (element("replicas"));
    const submit = /** @type {HTMLButtonElement} */ (element("confirmed"));
    element("confirm-title").textContent = `${verb} ${name}?`;
    element("effect").textContent = effect;
    element("refused").textContent = "";
    element("replicas-field").hidden = replicas === undefined;
    input.disabled = replicas === undefined;
    input.value = String(replicas ?? 0);
    submit.textContent = verb;
    element("cancel").onclick = () => dialog.close();
    element("confirm-form").onsubmit = async (event) => {
      event.preventDefault();
      submit.disabled = true;
      try {
        await request(input.disabled ? path : `${path}/${input.valueAsNumber}`, { method: "POST" });
        dialog.close();
        notify(`${verb} ${name}: accepted`);
      } catch (error) {
        element("refused").textContent = harmless(error instanceof Error ? error.message : String(error));
      }
      submit.disabled = false;
    };
    dialog.showModal();
  };
  return h("button", { type: "button", onclick }, verb);
}

/**
 * @param {Service} service
 * @param {{ previous: string | null, rollback: string[] } | undefined} details the image of the version to go back to, and what else differs
 */
export function serviceActions(service, details) {
  const previous = details?.previous;
  const { name, replicas } = service;
  const path = `/api/services/${service.id}`;
  const changes = details?.rollback.length ? `This changes: ${details.rollback.join("; ")}.` : "Its settings are the same.";
  const back = harmless(`It goes back to the last version that ran, with the image ${withoutDigest(previous ?? "")}. ${changes}`);
  return [
    service.mode === "replicated" && action("Scale", name, `It has ${replicas} now.`, `${path}/replicas`, replicas ?? 0),
    action("Restart", name, "All tasks are replaced, as in an update.", `${path}/restart`),
    typeof previous === "string" && action("Roll back", name, back, `${path}/rollback`),
  ];
}

/** @param {Node} node */
export function nodeActions(node) {
  const path = `/api/nodes/${node.id}`;
  return [
    node.availability !== "active" && action("Activate", node.name, "It gets new tasks again.", `${path}/activate`),
    node.availability !== "drain" &&
      action("Drain", node.name, "Its tasks stop, and start on other nodes where they fit.", `${path}/drain`),
  ];
}

/**
 * Creates a button that shows a command and copies it.
 * @param {string} command
 */
export function copyButton(command) {
  const onclick = async (/** @type {MouseEvent} */ event) => {
    const button = /** @type {HTMLElement} */ (event.currentTarget);
    try {
      await navigator.clipboard.writeText(command);
      notify(`Copied: ${command}`);
    } catch {
      // Without TLS only pages of this machine have a clipboard.
      getSelection()?.selectAllChildren(button);
      notify("The command is selected: copy it now.");
    }
  };
  return h("button.command", { type: "button", title: "Copy", onclick }, command);
}
