// A table that can be sorted, filtered and exported. It holds all rows, so none of that sees only a page.
import { parseRange, typedRange } from "./address.js";
import { repeat } from "./api.js";
import { download } from "./csv.js";
import { button, count, field, fill, h, problem, say, tableRow } from "./dom.js";
import { compare } from "./inventory.js";

const { compare: byName } = new Intl.Collator("en", { numeric: true });

export const rangesOf = (texts) => texts.filter(Boolean).map(parseRange);

// Every word must match: an address or a CIDR by the numbers, anything else as a part of the row's text.
function matcher(typed, { text, ranges }) {
  const words = typed.toLowerCase().split(/\s+/).filter(Boolean);
  const tests = words.map((word) => {
    const wanted = typedRange(word);
    if (!wanted) return (row) => text(row).toLowerCase().includes(word);
    const overlaps = ({ bits, first, last }) => bits === wanted.bits && first <= wanted.last && last >= wanted.first;
    return (row) => ranges(row).some(overlaps);
  });
  return (row) => tests.every((test) => test(row));
}

// Empty cells come last in both directions.
function sorted(rows, key, direction) {
  const isFilled = (row) => (row[key] ?? "") !== "";
  const order = (one, other) => (typeof one === "string" ? byName(one, other) : compare(one, other));
  const filled = rows.filter(isFilled).sort((one, other) => direction * order(one[key], other[key]));
  return [...filled, ...rows.filter((row) => !isFilled(row))];
}

export class List {
  start = 0;
  export = button("Export CSV", () => this.save());
  previous = button("Previous", () => this.turn(this.start - this.options.pageSize));
  next = button("Next", () => this.turn(this.start + this.options.pageSize));
  status = h("span", { role: "status" }, "Reading…");
  body = h("tbody");

  // `columns` has each column's sort key and cell. `exported` names the rows' fields in the file, which the filter searches too.
  constructor(options) {
    const { columns, exported, typed, controls } = options;
    const text = (row) => exported.map((key) => row[key]).join(" ");
    this.options = { pageSize: 50, ranges: (row) => row.ranges, admits: () => true, text, ...options };
    this.key = options.key ?? Object.values(columns)[0][0];
    this.direction = options.direction ?? 1;
    this.cells = Object.fromEntries(Object.entries(columns).map(([name, [, cell]]) => [name, cell]));
    this.heads = Object.entries(columns).map(([name, [key]]) => {
      const sort = button(name, () => this.sortBy(key));
      return { key, element: h("th", { scope: "col" }, sort) };
    });
    const placeholder = "Name, address or CIDR";
    const filter = field("Filter", "filter", { type: "search", size: 36, placeholder, value: typed });
    this.filter = filter.querySelector("input");
    this.filter.addEventListener("input", () => this.select(0));
    this.export.disabled = this.previous.disabled = this.next.disabled = true;
    const heads = this.heads.map(({ element }) => element);
    this.element = h(
      "div",
      h("div.row", filter, controls, this.export),
      h("div.scroll", { tabindex: 0 }, h("table.sortable", h("thead", h("tr", heads)), this.body)),
      h("div.row.pager", this.previous, this.next, this.status),
    );
  }

  // `missing` says what the rows lack, if anything.
  setRows(rows, missing) {
    this.all = rows;
    this.missing = missing;
    this.select(this.start);
  }

  sortBy(key) {
    this.direction = key === this.key ? -this.direction : 1;
    this.key = key;
    this.select(0);
  }

  select(start) {
    if (!this.all) return;
    const matches = matcher(this.filter.value, this.options);
    const rows = this.all.filter((row) => this.options.admits(row) && matches(row));
    this.rows = sorted(rows, this.key, this.direction);
    for (const { key, element } of this.heads)
      element.ariaSort = key !== this.key ? null : this.direction > 0 ? "ascending" : "descending";
    this.export.disabled = rows.length === 0;
    say(this.export, `Export ${count(rows.length)} ${rows.length === 1 ? "row" : "rows"} as CSV`);
    this.turn(start < rows.length ? start : 0);
  }

  turn(start) {
    this.start = start;
    const all = this.all.length;
    const matching = this.rows.length;
    const page = this.rows.slice(start, start + this.options.pageSize);
    const lines = page.map((row) => tableRow(this.cells, row));
    const next = h("tbody", lines);
    if (!next.isEqualNode(this.body)) fill(this.body, [...next.childNodes]);
    this.previous.disabled = start === 0;
    this.next.disabled = start + page.length >= matching;
    const shown = `Rows ${count(start + 1)} to ${count(start + page.length)} of ${count(matching)}`;
    const hidden = matching < all ? ` The filter hides ${count(all - matching)}.` : "";
    say(this.status, (matching > 0 ? `${shown}.` : all > 0 ? "No row matches." : this.options.none) + hidden);
  }

  // The file's name says if it lacks rows; so does its last row if that was not the user's choice.
  save() {
    const { exported, fileName } = this.options;
    const lines = this.rows.map((row) => exported.map((key) => row[key]));
    const name = [fileName, this.rows.length < this.all.length && "filtered", this.missing && "incomplete"];
    const warning = this.missing ? [[...exported.slice(1).fill(""), `Incomplete. ${this.missing}`]] : [];
    download(`${name.filter(Boolean).join("-")}.csv`, [exported, ...lines, ...warning]);
  }
}

// A list that `load` keeps up to date, with `{ rows, missing }`. While the server is away, the last rows stay.
export function liveList(options, load, everyMs = 10_000) {
  const list = new List(options);
  const refusal = problem();
  const box = h("div", { "aria-busy": true }, refusal, list.element);
  repeat(box, everyMs, async () => {
    // New rows would take the focus from somebody who is tabbing through the old ones.
    if (list.body.querySelector(":focus-visible")) return;
    try {
      const { rows, missing } = await load();
      list.setRows(rows, missing);
      say(refusal, "");
    } catch (error) {
      say(refusal, error.message);
    }
    box.removeAttribute("aria-busy");
  });
  return box;
}
