// Builds elements. Strings always become text nodes, so nothing that a pod controls is parsed as markup.

/** @type {(id: string) => HTMLElement} */
export const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/** @type {(id: string) => HTMLInputElement} */
export const control = (id) => /** @type {HTMLInputElement} */ (byId(id));

/** @type {(children: Child[]) => (Node | string)[]} */
const present = (children) => children.flatMap((child) => child || []);

/**
 * Returns an element from a tag with optional classes, such as `span.pill.good`.
 * @param {string} selector
 * @param {Child[]} children
 */
export function h(selector, ...children) {
  const [tag, ...classes] = selector.split(".");
  const element = document.createElement(tag);
  if (classes.length > 0) element.className = classes.join(" ");
  element.append(...present(children));
  return element;
}

/**
 * Returns an SVG element.
 * @param {string} tag
 * @param {Record<string, string | number>} attributes
 * @param {Child[]} children
 */
export function svg(tag, attributes, ...children) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, String(value));
  element.append(...present(children));
  return element;
}

/**
 * Returns a link to a view of this page.
 * @param {string} selector
 * @param {string[]} segments
 * @param {Child[]} children
 */
export function link(selector, segments, ...children) {
  const element = h(selector, ...children);
  element.setAttribute("href", `#/${segments.map(encodeURIComponent).join("/")}`);
  return element;
}

/**
 * Sets the content of an element. Unchanged children stay in place, which preserves the selection and the focus.
 * @param {string} id
 * @param {Child[]} children
 */
export function show(id, ...children) {
  const [target, source] = [byId(id), h("div", ...children)];
  patch(target, source);
}

/** @type {(target: Node, source: Node) => void} */
function patch(target, source) {
  const [before, after] = [[...target.childNodes], [...source.childNodes]];
  for (const [index, node] of after.entries()) {
    if (!before[index]) target.appendChild(node);
    else if (before[index].cloneNode().isEqualNode(node.cloneNode())) patch(before[index], node);
    else before[index].replaceWith(node);
  }
  for (const node of before.slice(after.length)) node.remove();
}

/** @type {(tone: Tone, text: string) => HTMLElement} */
export const pill = (tone, text) => h(`span.pill.${tone}`, text);

/** @type {(items: Child[], empty: string) => HTMLElement} */
export const list = (items, empty) =>
  items.length > 0 ? h("ul.list", ...items.map((item) => h("li", item))) : h("p.muted", empty);

/** @type {(section: Section) => HTMLElement} */
export function card({ title, state, tone, facts, note, action }) {
  const rows = facts.flatMap(([label, value]) => (value ? [h("dt", label), h("dd", value)] : []));
  const heading = h("div.heading", h("h2", title), pill(tone, state));
  return h("section.card", heading, rows.length > 0 && h("dl", ...rows), note && h("div.muted", note), action);
}
