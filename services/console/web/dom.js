// The parts that pages are made of. A string always becomes a text node, never markup.
import { read, repeat } from "./api.js";

const SVG = ["svg", "rect", "line", "polyline", "polygon", "path", "g", "text", "title"];

const nodes = (children) => children.flat(Infinity).filter((child) => child || child === 0);

export const fill = (element, ...children) => element.replaceChildren(...nodes(children));

// Screen readers announce every write to a live region, also one that changes nothing.
export function say(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

// h("p.muted", { title: "attributes are optional" }, "text", child)
export function h(selector, ...children) {
  const [tag, ...classes] = selector.split(".");
  const element = SVG.includes(tag)
    ? document.createElementNS("http://www.w3.org/2000/svg", tag)
    : document.createElement(tag);
  element.classList.add(...classes);
  for (const [name, value] of Object.entries(children[0]?.constructor === Object ? children.shift() : {})) {
    if (name === "style") Object.assign(element.style, value);
    else if (name.startsWith("on")) element.addEventListener(name.slice(2), value);
    else if (value !== undefined && value !== false) element.setAttribute(name, value);
  }
  fill(element, children);
  return element;
}

export const href = (page, fields) =>
  `#/${page}?${new URLSearchParams(Object.entries(fields).filter(([, value]) => value))}`;
export const go = (page, fields) => void (location.hash = href(page, fields));
export const link = (kind, name, text = name) => name && h("a", { href: href(kind, { name }) }, text);
export const links = (kind, names) => names.map((name, at) => [at > 0 && ", ", link(kind, name)]);
export const section = (title, ...children) => h("section", title && h("h2", title), children);
export const button = (text, onclick) => h("button", { type: "button", onclick }, text);
export const swatch = (state) => h("span.swatch", { style: { background: `var(--${state})` } });
export const stateName = (state) => state.replace("ADDRESS_STATE_", "").toLowerCase();
export const tags = (all) =>
  Object.keys(all)
    .sort()
    .map((key) => h("span.tag", `${key}=${all[key]}`));
export const problem = () => h("p.bad", { role: "alert" });

export function podLink({ attachment, pod }, text) {
  const name = `${pod.namespace}/${pod.name}`;
  return pod.name ? link("pod", `${attachment.cluster}/${name}`, text ?? name) : attachment.container_id.slice(0, 12);
}

export const count = (number) =>
  number < 1e12 ? (+number).toLocaleString("en", { maximumFractionDigits: 1 }) : (+number).toExponential(1);

// Local time, in the form that a datetime-local input takes.
export function time(ms) {
  const local = new Date(+ms - new Date(+ms).getTimezoneOffset() * 60_000);
  return (+ms && local.toJSON()?.slice(0, 19).replace("T", " ")) || "";
}

export const utc = (ms) => (+ms ? new Date(+ms).toISOString() : null);

export const moment = (text) => (text ? Math.max(1, new Date(text).getTime()) : undefined);

export const facts = (all) =>
  h(
    "dl",
    Object.entries(all).map(([name, value]) => nodes([value]).length > 0 && [h("dt", name), h("dd", value)]),
  );

export const tableRow = (columns, item) =>
  h(
    "tr",
    Object.entries(columns).map(([name, cell]) => h("td", { "data-name": name }, cell(item))),
  );

export function table(columns, items, none) {
  if (items.length === 0) return h("p.muted", none);
  const head = h(
    "tr",
    Object.keys(columns).map((name) => h("th", { scope: "col" }, name)),
  );
  const rows = items.map((item) => tableRow(columns, item));
  return h("div.scroll", { tabindex: 0 }, h("table", h("thead", head), h("tbody", rows)));
}

export const field = (label, name, more) => h("label", label, h("input", { name, ...more }));
export const timeField = (label, name, ms) => field(label, name, { type: "datetime-local", step: 1, value: time(ms) });

export function form(fields, action, submit) {
  const refusal = problem();
  const onsubmit = async (event) => {
    event.preventDefault();
    try {
      say(refusal, "");
      await submit(Object.fromEntries(new FormData(event.target)));
    } catch (error) {
      say(refusal, error.message);
    }
  };
  return h("form", { onsubmit }, fields, h("button", action), refusal);
}

// Keeps what `render` returns up to date. While the server is away, the last content stays.
export function live(render, everyMs = 5000) {
  const [refusal, content] = [problem(), h("div")];
  const box = h("div", { "aria-busy": true }, refusal, content);
  let newest = 0;
  box.refresh = async () => {
    const turn = ++newest;
    try {
      const next = h("div", await render());
      if (turn === newest && !next.isEqualNode(content)) fill(content, [...next.childNodes]);
      say(refusal, "");
    } catch (error) {
      say(refusal, error.message);
    }
    box.removeAttribute("aria-busy");
  };
  // A new table would take the focus from somebody who is tabbing through the old one.
  repeat(box, everyMs, () => content.querySelector(":focus-visible") || box.refresh());
  return box;
}

// A list that grows by a page at a time. A filtered page may be empty although more follow.
export function paged(method, fields, key, render) {
  let wanted = 100;
  const more = button("Show more", () => ((wanted += 100), list.refresh()));
  const list = live(async () => {
    let [items, page_token] = [[], ""];
    do {
      const page = await read(method, { ...fields, page_token });
      items.push(...page[key]);
      page_token = page.next_page_token;
    } while (page_token && items.length < wanted);
    more.hidden = !page_token;
    return render(items);
  });
  more.hidden = true;
  return [list, more];
}
