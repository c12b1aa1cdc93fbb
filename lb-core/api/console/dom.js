// Describes elements, and updates the page in place, which keeps the focus, selections and typed text.
// A string always becomes a text node.

/** @typedef {string | number | boolean | undefined | ((event: Event) => void)} Attribute */
/** @typedef {{tag: string, attributes: Record<string, Attribute>, children: (View | string)[]}} View */
/** @typedef {View | string | number | false | null | undefined} Child */

const SVG = "http://www.w3.org/2000/svg";
/** @type {WeakMap<Node, View>} */
const shown = new WeakMap();

/**
 * @param {string} selector A tag with optional classes, such as `p.muted`.
 * @param {View["attributes"]} attributes `key` identifies an item of a list.
 * @param {(Child | Child[])[]} children
 * @returns {View}
 */
export function h(selector, attributes = {}, ...children) {
  const [tag, ...classes] = selector.split(".");
  const present = children.flat().filter((child) => child !== false && child !== null && child !== undefined);
  return {
    tag,
    attributes: { class: classes.join(" ") || undefined, ...attributes },
    children: present.map((child) => (typeof child === "object" ? child : String(child))),
  };
}

/** @param {View | string | undefined} view */
const identity = (view) => (typeof view === "object" ? `${view.tag} ${view.attributes.key}` : "text");

/** @param {Element} parent @param {(View | string)[]} views */
export function update(parent, views) {
  /** @type {Map<string, ChildNode[]>} */
  const unused = new Map();
  for (const node of parent.childNodes) {
    const key = identity(shown.get(node));
    unused.set(key, [...(unused.get(key) ?? []), node]);
  }
  const nodes = views.map((view) => unused.get(identity(view))?.shift() ?? create(parent, view));
  [...unused.values()].flat().forEach((node) => node.remove());
  nodes.forEach((node, index) => {
    const view = views[index];
    if (parent.childNodes[index] !== node) parent.insertBefore(node, parent.childNodes[index]);
    if (typeof view === "object") assign(/** @type {Element} */ (node), view);
    else if (node.nodeValue !== view) node.nodeValue = view;
  });
}

/** @param {Element} parent @param {View | string} view */
function create(parent, view) {
  if (typeof view === "string") return document.createTextNode(view);
  return document.createElementNS(view.tag === "svg" ? SVG : parent.namespaceURI, view.tag);
}

/** @param {Element} element @param {View} view */
function assign(element, view) {
  const before = shown.get(element)?.attributes ?? {};
  for (const name of Object.keys({ ...before, ...view.attributes })) {
    const value = view.attributes[name];
    if (value === before[name] || name === "key") continue;
    if (name.startsWith("on") || name === "value") Reflect.set(element, name, value);
    else if (value === undefined || value === false) element.removeAttribute(name);
    else element.setAttribute(name, String(value));
  }
  shown.set(element, view);
  update(element, view.children);
}

export function redraw() {
  dispatchEvent(new Event("redraw"));
}
