// A table that can be sorted, filtered and exported. It holds all rows, so none of that sees only a page.
import { parseRange, typedRange } from "./address.js";
import { download } from "./csv.js";
import { button, count, field, h, problem, say, tableRow, update } from "./dom.js";
import { compare } from "./inventory.js";
import { Watcher } from "./live.js";
import { remember, settings } from "./query.js";

const { compare: byName } = new Intl.Collator("en", { numeric: true });

export const rangesOf = (texts) => texts.filter(Boolean).map(parseRange);

export const wordsOf = (typed) => typed.toLowerCase().match(/[^\s,]+/g) ?? [];

// Every word must match: an address or a CIDR by the numbers, anything else as a part of the row's text.
// `holds` knows of addresses that are not in the row.
function matcher(typed, { text, ranges, holds }) {
  const tests = wordsOf(typed).map((word) => {
    const wanted = typedRange(word);
    if (!wanted) return (row) => text(row).toLowerCase().includes(word);
    const overlaps = ({ bits, first, last }) => bits === wanted.bits && first <= wanted.last && last >= wanted.first;
    return (row) => ranges(row).some(overlaps) || holds?.(row, word);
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
  export = button("Export CSV", () => this.save().catch((error) => say(this.refusal, error.message)));
  refusal = problem();
  previous = button("Previous", () => this.turn(this.start - this.options.pageSize));
  next = button("Next", () => this.turn(this.start + this.options.pageSize));
  status = h("span", { role: "status" }, "Reading…");
  body = h("tbody");

  // `columns` has each column's sort key and cell. `exported` names the rows' fields in the file, which the filter searches too.
  // `moreFields` reads further fields for the file. `figure` stands above the table, and `onSelect` gets the matching rows.
  constructor(options) {
    const { columns, exported, typed = "", controls, figure } = options;
    const text = (row) => exported.map((key) => row[key]).join(" ");
    this.options = { pageSize: 50, ranges: (row) => row.ranges, admits: () => true, text, ...options };
    const keys = Object.values(columns).map(([key]) => key);
    const saved = settings();
    const order = keys.includes(saved.sort) ? { key: saved.sort, direction: saved.order === "desc" ? -1 : 1 } : options;
    this.key = order.key ?? keys[0];
    this.direction = order.direction ?? 1;
    this.cells = Object.fromEntries(Object.entries(columns).map(([name, [, cell]]) => [name, cell]));
    this.heads = Object.entries(columns).map(([name, [key]]) => {
      const sort = button(name, () => this.sortBy(key));
      return { key, element: h("th", { scope: "col" }, sort) };
    });
    const placeholder = "Name, address or CIDR";
    const filter = field("Filter", "filter", { type: "search", size: 36, placeholder, value: saved.filter ?? typed });
    this.filter = filter.querySelector("input");
    this.filter.addEventListener("input", ({ target: { value } }) =>
      this.change({ filter: value === typed ? undefined : value }),
    );
    this.export.disabled = this.previous.disabled = this.next.disabled = true;
    const heads = this.heads.map(({ element }) => element);
    this.element = h(
      "div",
      this.refusal,
      h("div.row", filter, controls, this.export),
      figure,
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
    this.change({ sort: key, order: this.direction > 0 ? undefined : "desc" });
  }

  change(changedSettings) {
    this.select(0);
    remember(changedSettings);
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
    // If a refresh has removed the rows of the shown page, the last page is shown.
    const { pageSize } = this.options;
    this.turn(Math.min(start, Math.max(0, Math.ceil(rows.length / pageSize) - 1) * pageSize));
    this.options.onSelect?.(rows);
  }

  turn(start) {
    this.start = start;
    const all = this.all.length;
    const matching = this.rows.length;
    const page = this.rows.slice(start, start + this.options.pageSize);
    const lines = page.map((row) => tableRow(this.cells, row));
    update(this.body, lines);
    this.previous.disabled = start === 0;
    this.next.disabled = start + page.length >= matching;
    const shown = `Rows ${count(start + 1)} to ${count(start + page.length)} of ${count(matching)}`;
    const hidden = matching < all ? ` The filter hides ${count(all - matching)}.` : "";
    say(this.status, (matching > 0 ? `${shown}.` : all > 0 ? "No row matches." : this.options.none) + hidden);
  }

  // The file's name says if it lacks rows; so does its last row if that was not the user's choice.
  async save() {
    const { exported, fileName, moreFields } = this.options;
    const { rows, all, missing } = this;
    const more = (await moreFields?.(rows)) ?? [];
    const keys = [...new Set([...exported, ...more.flatMap(Object.keys)])];
    const lines = rows.map((row, at) => keys.map((key) => more[at]?.[key] ?? row[key]));
    const name = [fileName, rows.length < all.length && "filtered", missing && "incomplete"];
    const warning = missing ? [[...keys.slice(1).fill(""), `Incomplete. ${missing}`]] : [];
    download(`${name.filter(Boolean).join("-")}.csv`, [keys.map((key) => key.toUpperCase()), ...lines, ...warning]);
  }

  // Returns the element, which `load` keeps up to date with `{ rows, missing }`.
  live(load, options) {
    const show = async () => {
      const { rows, missing } = await load();
      this.setRows(rows, missing);
    };
    this.element.prepend(new Watcher(this.element, show, options).refusal);
    return this.element;
  }
}
