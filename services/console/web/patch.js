// Changes the elements of a page to match newly built ones. Elements that stay are kept, and with them the focus, the
// selected text and the scroll positions.

const listeners = new WeakMap();
const dispatch = (event) => listeners.get(event.currentTarget)[event.type]?.(event);

// Sets an element's listeners, by event type. They are stored here so that `patch` can replace them.
export function listen(element, byType) {
  listeners.set(element, byType);
  for (const type of Object.keys(byType)) element.addEventListener(type, dispatch);
}

// Returns a text that is equal for an old and a new node that show the same thing. A table's row is recognised by its
// first cell and its links, so the focus follows the row when the order changes.
function keyOf(node) {
  if (node.nodeType !== Node.ELEMENT_NODE) return node.nodeName;
  const attributes = ["class", "href", "data-id", "data-revision"].map((name) => node.getAttribute(name));
  const row = node.nodeName === "TR" ? [node.firstChild?.textContent, ...node.querySelectorAll("a")] : [];
  return [node.nodeName, ...attributes, ...row].join("\n");
}

function patchAttributes(element, wanted) {
  for (const name of element.getAttributeNames()) if (!wanted.hasAttribute(name)) element.removeAttribute(name);
  for (const { name, value } of wanted.attributes) {
    if (element.getAttribute(name) === value) continue;
    // The content security policy forbids setting a style as an attribute.
    if (name === "style") element.style.cssText = value;
    else element.setAttribute(name, value);
  }
}

// Makes `node` look and behave like `wanted`. A form is left unchanged, because it holds the user's input.
function patchNode(node, wanted) {
  if (node.nodeType === Node.TEXT_NODE) {
    if (node.data !== wanted.data) node.data = wanted.data;
  } else if (node.nodeName !== "FORM") {
    patchAttributes(node, wanted);
    listen(node, listeners.get(wanted) ?? {});
    patchChildren(node, [...wanted.childNodes]);
  }
  return node;
}

function patchChildren(parent, wanted) {
  const unused = Map.groupBy(parent.childNodes, keyOf);
  const children = wanted.map((next) => {
    const old = unused.get(keyOf(next))?.shift();
    return old ? patchNode(old, next) : next;
  });
  for (const old of [...unused.values()].flat()) old.remove();
  let position = parent.firstChild;
  for (const child of children) {
    if (child === position) position = position.nextSibling;
    else parent.insertBefore(child, position);
  }
}

// Returns the element that gets the focus after the `focused` one was moved or removed. A button has no substitute,
// because the next row's button would act on something else.
function successor(parent, focused, scroller) {
  if (focused.isConnected) return focused;
  const sameLink = [...parent.querySelectorAll("a")].find((link) => keyOf(link) === keyOf(focused));
  if (sameLink) return sameLink;
  if (scroller?.isConnected) return scroller;
  parent.tabIndex = -1;
  return parent;
}

// Gives `parent` the children `wanted`, which must be newly built nodes.
export function patch(parent, wanted) {
  const focused = document.activeElement;
  const scroller = focused?.closest(".scroll[tabindex]");
  const hadFocus = parent.contains(focused);
  patchChildren(parent, wanted);
  if (hadFocus && document.activeElement !== focused)
    successor(parent, focused, scroller).focus({ preventScroll: true });
}
