// The parts that pages are made of. A string always becomes a text node, never markup.
import { listen, patch } from "./patch.js";

const SVG = ["svg", "rect", "line", "polyline", "polygon", "path", "g", "text", "title"];

const nodes = (children) => children.flat(Infinity).filter((child) => child || child === 0);

export const fill = (element, ...children) => element.replaceChildren(...nodes(children));

// Like `fill`, but keeps the elements that stay. Use it for everything that a refresh changes.
export const update = (element, ...children) => patch(element, [...h("div", children).childNodes]);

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
  const listeners = {};
  for (const [name, value] of Object.entries(children[0]?.constructor === Object ? children.shift() : {})) {
    if (name === "style") Object.assign(element.style, value);
    else if (name.startsWith("on")) listeners[name.slice(2)] = value;
    else if (value !== undefined && value !== false) element.setAttribute(name, value);
  }
  listen(element, listeners);
  fill(element, children);
  return element;
}

export const href = (page, fields) =>
  `#/${page}?${new URLSearchParams(Object.entries(fields).filter(([, value]) => value))}`;

// Opens a page. If that page is already open, it reads its data again.
export function go(page, fields) {
  const before = location.hash;
  location.hash = href(page, fields);
  if (location.hash === before) dispatchEvent(new Event("refresh"));
}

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

const moment = (text) => (text ? Math.max(1, new Date(text).getTime()) : undefined);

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
export const timeField = (label, name, ms) =>
  field(label, name, { type: "datetime-local", step: 1, value: time(ms), "data-ms": ms });

// Returns a form's values by name, with times in milliseconds. A time that the user did not change keeps its exact
// value: its field shows no milliseconds, and is ambiguous in the hour when summer time ends.
export function valuesOf(form) {
  const values = Object.fromEntries(new FormData(form));
  for (const { name, value, dataset } of form.querySelectorAll("[type=datetime-local]"))
    values[name] = value && time(moment(value)) === time(dataset.ms) ? +dataset.ms : moment(value);
  return values;
}

export function form(fields, action, submit) {
  const refusal = problem();
  const onsubmit = async (event) => {
    event.preventDefault();
    try {
      say(refusal, "");
      await submit(valuesOf(event.target), event.target);
    } catch (error) {
      say(refusal, error.message);
    }
  };
  return h("form", { onsubmit }, fields, h("button", action), refusal);
}
