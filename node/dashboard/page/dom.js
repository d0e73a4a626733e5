//! Elements from plain values, and their updates in place.
//!
//! Strings always become text, never markup. An update keeps the elements that are there, and with
//! them the focus, the selection and a click that has begun.

/** @typedef {Node | string | false | null | undefined} Child */
/** @typedef {Record<string, string | number | boolean | undefined | ((event: any) => void)>} Properties */

const SVG = "http://www.w3.org/2000/svg";
const SHAPES = new Set(["svg", "path"]);
const HANDLERS = /** @type {const} */ (["onclick", "onpointermove", "onpointerleave"]);

/**
 * Creates an element.
 * @param {string} selector its name and classes: `td.number.faint`
 * @param {Properties} properties attributes, and handlers such as `onclick`
 * @param {...(Child | Child[])} children
 */
export function h(selector, properties = {}, ...children) {
  const [name = "", ...classes] = selector.split(".");
  const made = SHAPES.has(name) ? document.createElementNS(SVG, name) : document.createElement(name);
  made.classList.add(...classes.filter(Boolean));
  for (const [key, value] of Object.entries(properties)) {
    if (typeof value === "function") {
      Object.assign(made, { [key]: value });
    } else if (key === "style") {
      // The content security policy forbids the attribute, but not the property.
      made.style.cssText = String(value);
    } else if (value !== undefined && value !== false) {
      made.setAttribute(key, value === true ? "" : String(value));
    }
  }
  made.append(...present(children.flat()));
  return made;
}

/** @param {Child[]} children */
function present(children) {
  return children.flatMap((child) => (child ? [typeof child === "string" ? new Text(child) : child] : []));
}

/**
 * Makes the children of an element equal to new ones.
 * @param {Node} parent
 * @param {...(Child | Child[])} children
 */
export function patch(parent, ...children) {
  const wanted = present(children.flat());
  wanted.forEach((next, at) => {
    const old = parent.childNodes[at];
    if (!old) {
      parent.appendChild(next);
    } else if (old.nodeName !== next.nodeName) {
      parent.replaceChild(next, old);
    } else if (old instanceof Text) {
      // Writing the same text would end a selection.
      if (old.data !== next.nodeValue) {
        old.data = next.nodeValue ?? "";
      }
    } else {
      update(/** @type {HTMLElement} */ (old), /** @type {HTMLElement} */ (next));
    }
  });
  while (parent.childNodes.length > wanted.length) {
    parent.lastChild?.remove();
  }
}

/**
 * @param {HTMLElement} old
 * @param {HTMLElement} next
 */
function update(old, next) {
  for (const name of new Set([...old.getAttributeNames(), ...next.getAttributeNames()])) {
    const value = next.getAttribute(name);
    if (value === null) {
      old.removeAttribute(name);
    } else if (name === "style") {
      old.style.cssText = value;
    } else if (value !== old.getAttribute(name)) {
      old.setAttribute(name, value);
    }
  }
  for (const name of HANDLERS) {
    Object.assign(old, { [name]: next[name] });
  }
  patch(old, [...next.childNodes]);
}

/**
 * Creates a table.
 * @param {string[]} titles each with the classes of its column: `CPU.number`
 * @param {Child[]} rows
 */
export function table(titles, rows) {
  const cells = titles.map((title) => h(title.replace(/^[^.]*/, "th"), { scope: "col" }, title.split(".")[0]));
  return h("table", {}, h("thead", {}, h("tr", {}, cells)), h("tbody", {}, rows));
}

/**
 * Creates a box with a title.
 * @param {string} title
 * @param {...(Child | Child[])} children
 */
export function panel(title, ...children) {
  return h("section.panel", {}, h("h2", {}, title), ...children);
}

/**
 * Creates a list of terms, without those that have no value.
 * @param {[string, Child | Child[]][]} pairs
 */
export function facts(pairs) {
  const known = pairs.filter(([, value]) => [value].flat().some(Boolean));
  return h("dl.facts", {}, known.flatMap(([term, value]) => [h("dt", {}, term), h("dd", {}, value)]));
}
