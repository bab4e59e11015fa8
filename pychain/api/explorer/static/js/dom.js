/**
 * Creating and updating elements. Text is always inserted as text: nothing here, or anywhere in the explorer,
 * takes markup from a string.
 */

const SVG = "http://www.w3.org/2000/svg";
const OTHER_PAGES = new Set(["docs", "openapi.json", "site/"]);
/** The explorer's own pages, and the node's resources. */
const OWN = /^(#\/|api\/v1\/[\w/]+($|\?))/;
/** Attributes that the user's clicks set. An update keeps them. */
const SET_BY_USER = new Set(["open", "data-whole"]);
const still = matchMedia("(prefers-reduced-motion: reduce)");
const GLOW = [{ backgroundColor: "var(--glow)" }, { backgroundColor: "transparent" }];

/** An HTML element. Children are nodes or text; null and false are skipped, arrays are flattened. */
export function h(tag, attributes, ...children) {
  return fill(document.createElement(tag), attributes, children);
}

/** An SVG element. */
export function s(tag, attributes, ...children) {
  return fill(document.createElementNS(SVG, tag), attributes, children);
}

/** Secondary text, in a muted colour. */
export function quiet(...children) {
  return h("span", { class: "quiet" }, ...children);
}

/** An icon from the sprites of index.html. */
export function icon(name) {
  const use = s("use");
  use.setAttribute("href", `#i-${name}`);
  return s("svg", { class: "glyph", "aria-hidden": "true" }, use);
}

/** Returns true for a link within the node. A URL object may lead to another port of this host, by HTTPS. */
function isOwn(link) {
  if (link instanceof URL) return link.hostname === location.hostname && link.protocol.startsWith("https");
  return OWN.test(link) || OTHER_PAGES.has(link);
}

function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (value === null || value === undefined || value === false) continue;
    if ((name === "href" || name === "src") && !isOwn(value)) {
      throw new Error(`a link may lead only to the explorer's own pages, not to ${value}`);
    }
    element.setAttribute(name, value === true ? "" : String(value));
  }
  element.append(
    ...children.flat(Infinity).filter((child) => child !== null && child !== undefined && child !== false),
  );
  return element;
}

/**
 * Update the children of an element to match new ones, and keep every node that need not change, so that focus,
 * selection and hover stay. Children with `data-key` are matched by it, others by position; a component with
 * `data-live` draws itself, so it is either kept as it is or, if that value differs, replaced together with its
 * listeners.
 */
export function patch(parent, ...children) {
  const wasEmpty = !parent.hasChildNodes();
  const fresh = [...h("div", null, ...children).childNodes];
  const wanted = new Set(fresh.map(keyOf));
  const known = new Map();
  for (const child of [...parent.childNodes]) {
    const key = keyOf(child);
    if (key && wanted.has(key)) known.set(key, child);
    else if (key) child.remove();
  }
  let at = parent.firstChild;
  for (const node of fresh) {
    const key = keyOf(node);
    const match = key ? known.get(key) : at && !keyOf(at) ? at : undefined;
    if (match === undefined) {
      parent.insertBefore(node, at);
      if (key && !wasEmpty && !still.matches) node.animate(GLOW, { duration: 1600, easing: "ease-out" });
      continue;
    }
    if (match === at) at = at.nextSibling;
    else parent.insertBefore(match, at);
    morph(match, node);
  }
  while (at) {
    const next = at.nextSibling;
    at.remove();
    at = next;
  }
}

function morph(old, fresh) {
  if (old.isEqualNode(fresh) || (old.dataset?.live && old.dataset.live === fresh.dataset?.live)) return;
  if (
    old.nodeType !== Node.ELEMENT_NODE ||
    old.nodeName !== fresh.nodeName ||
    old.dataset.live !== fresh.dataset.live
  ) {
    old.replaceWith(fresh);
    return;
  }
  for (const { name } of [...old.attributes])
    if (!fresh.hasAttribute(name) && !SET_BY_USER.has(name)) old.removeAttribute(name);
  for (const { name, value } of fresh.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  patch(old, ...fresh.childNodes);
}

function keyOf(node) {
  return node.dataset?.key;
}
