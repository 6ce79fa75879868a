// Who held which address from when to when: the page, and the sections of other pages.
import { parseRange, plainAddress } from "./address.js";
import { read } from "./api.js";
import { download, save } from "./csv.js";
import {
  button,
  count,
  field,
  form,
  go,
  h,
  href,
  link,
  section,
  table,
  time,
  timeField,
  update,
  utc,
  valuesOf,
} from "./dom.js";
import { hints, sentence } from "./hints.js";
import { compare } from "./inventory.js";
import { addressLink, beginning, chart, holder, holderLink, workload } from "./lanes.js";
import { live } from "./live.js";

const HOLDINGS_MAX = 50_000;
const STANDING_MAX = 200;
const ROWS_MAX = 500;
const LANES = 20;
const SPANS = { "Last hour": 3_600_000, "Last day": 86_400_000, "Last week": 604_800_000 };
// Each filter's label and example.
const FILTERS = {
  address: ["Address or CIDR", "10.0.3.0/24"],
  namespace: ["Namespace"],
  pod: ["Pod", "web-*"],
  workload: ["Workload"],
  node: ["Node"],
  claim: ["Claim"],
  vswitch: ["Subnet"],
  cluster: ["Cluster"],
};
// What a lane may stand for.
const LANES_BY = {
  __proto__: null,
  address: { plural: "Addresses", key: (one) => one.address },
  holder: { plural: "Holders", key: (one) => `${one.cluster}/${holder(one)}` },
  workload: { plural: "Workloads", key: (one) => `${one.cluster}/${workload(one)}` },
};
const COLUMNS = {
  Address: addressLink,
  Kind: (one) => one.kind,
  Holder: holderLink,
  Node: (one) => link("node", one.node),
  From: beginning,
  Until: (one) => time(one.until_wall_ms) || "still held",
  "Ended by": (one) => one.end_cause && [one.end_cause, h("small", one.end_reason)],
};
// The columns of `berthctl holdings -o csv`.
const EXPORTED = `address kind holder node vswitch from until end_cause cluster namespace pod pod_uid workload interface
  container_id claim owner began_earlier end_reason ended_by end_revision earliest_from latest_until`.split(/\s+/);
const { compare: byName } = new Intl.Collator("en", { numeric: true });

const warnings = (sentences) => [...new Set(sentences)].map((text) => h("p.warn", text));

export function holdingsLink({ from_wall_ms: from, until_wall_ms: until, ...names }, text) {
  return h("a", { href: href("holdings", { ...names, from, until }) }, text);
}

// Returns an element that shows what `render` makes of the matching holdings. It reads page after page until it has
// more than `most`, or the user has left.
function loaded(filter, most, render) {
  let isFirst = true;
  const load = async (content) => {
    const holdings = [];
    let page = {};
    do {
      const progress = holdings.length > 0 && ` ${count(holdings.length)} so far.`;
      if (isFirst) update(content, h("p.muted", "Reading…", progress));
      const paging = { page_size: Math.min(most + 1, 5000), page_token: page.next_page_token };
      page = await read("Usage/ListHoldings", { ...filter, ...paging, with_nodes: Boolean(filter.address) });
      holdings.push(...page.holdings);
    } while (page.next_page_token && holdings.length <= most && content.isConnected);
    holdings.sort((one, other) => one.from_wall_ms - other.from_wall_ms);
    return render({ ...page, holdings, isCut: Boolean(page.next_page_token) });
  };
  const loadOrStopProgress = (content) => load(content).finally(() => (isFirst = false));
  return live(loadOrStopProgress, { isCostly: true });
}

// As in `berthctl holdings -o json`.
function item({ from_wall_ms, until_wall_ms, end_revision, earliest_from_wall_ms, latest_until_wall_ms, ...rest }) {
  const fields = Object.fromEntries(Object.entries(rest).map(([name, value]) => [name, value === "" ? null : value]));
  const possible = { earliest_from: utc(earliest_from_wall_ms), latest_until: utc(latest_until_wall_ms) };
  const times = { from: utc(from_wall_ms), until: utc(until_wall_ms), ...possible };
  return { ...fields, ...times, end_revision: +end_revision || null };
}

function exportButtons(filter, { holdings, gaps, revision, kept_since_wall_ms }, leftOut) {
  const name = leftOut.length > 0 ? "holdings-incomplete" : "holdings";
  const csv = () => {
    const items = holdings.map((one) => ({ ...item(one), holder: holder(one) }));
    const rows = items.map((one) => EXPORTED.map((column) => one[column]));
    download(`${name}.csv`, [EXPORTED.map((column) => column.toUpperCase()), ...rows]);
  };
  const json = () => {
    const period = ({ from_wall_ms, until_wall_ms }) => ({ from: utc(from_wall_ms), until: utc(until_wall_ms) });
    const answer = {
      items: holdings.map(item),
      since: utc(filter.from_wall_ms),
      until: utc(filter.until_wall_ms),
      kept_since: utc(kept_since_wall_ms),
      gaps: gaps.map((gap) => ({ ...period(gap), cause: gap.cause, message: gap.message })),
      revision: +revision,
    };
    if (leftOut.length > 0) answer.left_out = leftOut;
    save(`${name}.json`, new Blob([JSON.stringify(answer, null, 2)], { type: "application/json" }));
  };
  return [button("Export CSV", csv), button("Export JSON", json)];
}

function lanesOf(holdings, by) {
  const isByAddress = by === "address";
  const lanes = [...Map.groupBy(holdings, LANES_BY[by].key)];
  const keyed = lanes.map(([name, lane]) => ({ lane, key: isByAddress ? parseRange(name).first : name }));
  return keyed.sort((one, other) => (isByAddress ? compare : byName)(one.key, other.key)).map(({ lane }) => lane);
}

// What the axis spans. The server's clock may be ahead of the browser's.
function periodOf(filter, holdings) {
  const now = holdings.reduce((latest, one) => Math.max(latest, one.from_wall_ms, one.until_wall_ms), Date.now());
  const from = +filter.from_wall_ms || +holdings[0].from_wall_ms;
  return { from, until: Math.max(from + 1000, Math.min(+filter.until_wall_ms || now, now)) };
}

// The chart and the table show some lanes at a time. The export has all. `position.page` is the number of the shown
// page, which outlasts a refresh.
function view(filter, answer, by, position) {
  const { holdings, gaps, isCut } = answer;
  const leftOut = gaps.map((gap) => gap.message);
  if (isCut) leftOut.push("more holdings match than the console reads; narrow the question, or use berthctl holdings");
  const lanes = lanesOf(holdings, by);
  const period = periodOf(filter, holdings);
  const lastPage = Math.ceil(lanes.length / LANES) - 1;
  const page = Math.min(position.page, lastPage);
  const shown = lanes.slice(page * LANES, (page + 1) * LANES);
  const rows = shown.flat();
  const turner = (text, step, disabled) => {
    const onclick = ({ target }) => {
      position.page = page + step;
      update(target.closest(".holdings"), [...view(filter, answer, by, position).childNodes]);
    };
    return h("button", { type: "button", disabled, onclick }, text);
  };
  const range = `${count(page * LANES + 1)} to ${count(page * LANES + shown.length)} of ${count(lanes.length)}`;
  const pager = lastPage > 0 && [
    turner("Previous", -1, page === 0),
    turner("Next", 1, page === lastPage),
    h("span", { role: "status" }, `${LANES_BY[by].plural} ${range}`),
  ];
  const total = h("b", `${count(holdings.length)} ${holdings.length === 1 ? "holding" : "holdings"}`);
  return h(
    "div.holdings",
    warnings(leftOut.map(sentence)),
    h("div.row.pager", total, exportButtons(filter, answer, leftOut), pager),
    chart(shown, { period, gaps, by }),
    table(COLUMNS, rows.slice(0, ROWS_MAX)),
    rows.length > ROWS_MAX && h("p.warn", `The table ends after ${ROWS_MAX} rows. The export has all.`),
  );
}

export function holdingsPage({ from, until, lanes, ...query }) {
  const names = Object.fromEntries(Object.keys(FILTERS).map((name) => [name, query[name]?.trim()]));
  const position = { page: 0 };
  const address = names.address && plainAddress(names.address);
  const filter = { ...names, address, from_wall_ms: from, until_wall_ms: until };
  // A workload's pods take ever new addresses, so a page of their lanes would show only a part of its time.
  const by = LANES_BY[lanes] ? lanes : names.workload ? "workload" : "address";
  const choices = [
    h("option", { value: "" }, "automatic"),
    Object.keys(LANES_BY).map((one) => h("option", { selected: one === lanes }, one)),
  ];
  const span = ([text, ms]) =>
    button(text, ({ target }) =>
      go("holdings", { ...valuesOf(target.form), from: Date.now() - ms, until: "" }),
    );
  const fields = [
    Object.entries(FILTERS).map(([name, [label, placeholder]]) =>
      field(label, name, { value: names[name], placeholder, size: name === "address" ? 16 : 10 }),
    ),
    timeField("From", "from", from),
    timeField("Until", "until", until),
    h("label", "One lane per", h("select", { name: "lanes" }, choices)),
  ];
  const question = form(fields, "Show", (said) => go("holdings", said));
  question.lastChild.before(...Object.entries(SPANS).map(span));
  const render = async (answer) => {
    if (answer.holdings.length > 0) return view(filter, answer, by, position);
    const gaps = answer.gaps.map((gap) => sentence(gap.message));
    return [h("p.muted", "No holding matches."), warnings([...gaps, ...(await hints(filter))])];
  };
  const result =
    +from > +until
      ? warnings(["The period ends before it begins. Swap From and Until."])
      : loaded(filter, HOLDINGS_MAX, render);
  return ["Holdings", section("", question), section("Who held which address", result)];
}

// For the page of one address or pod.
export function holdingsOf(filter, title) {
  const position = { page: 0 };
  const render = (answer) =>
    answer.holdings.length > 0
      ? [view(filter, answer, "address", position), holdingsLink(filter, "Choose a period")]
      : h("p.muted", "The retained history has none.");
  return section(title, loaded(filter, HOLDINGS_MAX, render));
}

// Who already held an address when a period began. No event of the period says so.
export function standing(filter) {
  const start = +filter.from_wall_ms;
  const render = ({ holdings, gaps, isCut }) => {
    const earlier = holdings.filter((one) => one.began_earlier || +one.from_wall_ms < start);
    return [
      warnings(gaps.map((gap) => sentence(gap.message))),
      h("div.long", table(COLUMNS, earlier.slice(0, STANDING_MAX), "No holding matches.")),
      (isCut || earlier.length > STANDING_MAX) && h("p.warn", "More holdings match than are shown here."),
      holdingsLink(filter, "All holdings of this period"),
    ];
  };
  const atStart = { ...filter, from_wall_ms: start - 1, until_wall_ms: start };
  return section(`Already there at ${time(start)}`, loaded(atStart, STANDING_MAX, render));
}
