//! What the page needs from the browser: elements, waiting, the theme and the login.

import { request } from "./requests.js";

/** Order in which the button changes the theme; an empty one follows the system. */
const THEMES = ["", "light", "dark"];

/**
 * Returns an element of the page.
 * @param {string} id
 * @returns {HTMLElement}
 */
export function element(id) {
  const found = document.getElementById(id);
  if (!found) {
    throw new Error(`The page has no element ${id}.`);
  }
  return found;
}

/**
 * @param {number} milliseconds
 * @returns {Promise<void>}
 */
export function sleep(milliseconds) {
  return new Promise((resolve) => {
    setTimeout(resolve, milliseconds);
  });
}

/**
 * Waits until the page can be seen.
 * @returns {Promise<void>}
 */
export function visible() {
  return new Promise((resolve) => {
    const check = () => {
      if (!document.hidden) {
        document.removeEventListener("visibilitychange", check);
        resolve();
      }
    };
    document.addEventListener("visibilitychange", check);
    check();
  });
}

/**
 * Reports whether the page is dark, now and after each change.
 * @param {(isDark: boolean) => void} changed
 */
export function followTheme(changed) {
  const system = matchMedia("(prefers-color-scheme: dark)");
  const root = document.documentElement;
  const button = element("theme");
  const apply = () => {
    const theme = root.dataset.theme ?? "";
    button.textContent = theme ? `Theme: ${theme}` : "Theme: system";
    changed(theme ? theme === "dark" : system.matches);
  };
  // `theme.js` has set what is stored, which may come from another page that had this address.
  if (!THEMES.includes(root.dataset.theme ?? "")) {
    root.dataset.theme = "";
  }
  button.addEventListener("click", () => {
    const next = (THEMES.indexOf(root.dataset.theme ?? "") + 1) % THEMES.length;
    root.dataset.theme = THEMES[next] ?? "";
    localStorage.setItem("theme", root.dataset.theme);
    apply();
  });
  system.addEventListener("change", apply);
  apply();
}

/**
 * Asks for the token until the server accepts one or the dialog is closed.
 * @returns {Promise<void>}
 */
export function logIn() {
  const dialog = /** @type {HTMLDialogElement} */ (element("login"));
  const token = /** @type {HTMLInputElement} */ (element("token"));
  const refusal = element("refusal");
  refusal.textContent = "";
  dialog.showModal();
  return new Promise((resolve) => {
    // Escape closes the dialog, too. The next request is refused then, and opens it again.
    dialog.onclose = () => resolve();
    element("login-form").onsubmit = async (event) => {
      event.preventDefault();
      try {
        await request("/login", { method: "POST", body: token.value });
        token.value = "";
        dialog.close();
      } catch (error) {
        refusal.textContent = error instanceof Error ? error.message : String(error);
      }
    };
  });
}
