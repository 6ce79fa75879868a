// Holdings as bars along a time axis, with a lane for each address or holder.
import { h, href, link, time } from "./dom.js";

const [SECOND, MINUTE, HOUR, DAY] = [1000, 60_000, 3_600_000, 86_400_000];
const STEPS = [
  [SECOND, [1, 2, 5, 15, 30]],
  [MINUTE, [1, 2, 5, 15, 30]],
  [HOUR, [1, 2, 3, 6, 12]],
  [DAY, [1, 2, 7, 14, 30, 90]],
].flatMap(([unit, counts]) => counts.map((count) => count * unit));
const TICKS_MAX = 7;
const BARS_MAX = 300;
const LEGEND = { pod: "pod", claim: "kept for a claim", reservation: "reservation", node: "node", gap: "no history" };

export function holder({ kind, namespace, pod, container_id, claim, owner, node }) {
  return { claim, reservation: owner, node }[kind] ?? (pod ? `${namespace}/${pod}` : container_id.slice(0, 12));
}

export const workload = (one) => (one.workload ? `${one.namespace}/${one.workload}` : holder(one));

function holderPage(one) {
  const name = { pod: one.pod && `${one.cluster}/${holder(one)}`, claim: one.claim, node: one.node }[one.kind];
  return name ? href(one.kind, { name }) : undefined;
}

export const holderLink = (one) => (holderPage(one) ? h("a", { href: holderPage(one) }, holder(one)) : holder(one));
export const addressLink = ({ address }) => (address.includes("-") ? address : link("address", address));
export const beginning = (one) => `${one.began_earlier ? "before " : ""}${time(one.from_wall_ms)}`;
const end = (one) => +one.until_wall_ms || Infinity;

// At round times of the reader's clock.
function ticks({ from, until }) {
  const least = (until - from) / TICKS_MAX;
  const step = STEPS.find((step) => step >= least) ?? Math.ceil(least / DAY) * DAY;
  const offset = (ms) => new Date(ms).getTimezoneOffset() * MINUTE;
  const found = [];
  for (let even = Math.ceil((from - offset(from)) / step) * step + offset(from); even <= until; even += step) {
    // Days begin at midnight also after the clocks have changed.
    const at = step < DAY ? even : even + offset(even) - offset(from);
    const [date, clock] = time(at).split(" ");
    const isDate = step >= DAY || clock === "00:00:00";
    found.push({ at, label: isDate ? date : clock.slice(0, step < MINUTE ? 8 : 5) });
  }
  return found;
}

// Holdings that overlap, such as a pod's two addresses, get a row each.
function rows(holdings) {
  const all = [];
  for (const one of holdings) {
    const row = all.find((row) => end(row.at(-1)) <= +one.from_wall_ms);
    if (row) row.push(one);
    else all.push([one]);
  }
  return all;
}

// Joins the holdings of a row that are too short to be seen, so that a busy workload needs few bars.
function runs(row, shortestMs) {
  const all = [];
  for (const one of row) {
    const run = all.at(-1);
    if (run && end(one) - run[0].from_wall_ms < shortestMs) run.push(one);
    else all.push([one]);
  }
  return all;
}

// Each lane is a list of holdings, oldest first. `by` is what they share: "address", "holder" or "workload".
export function chart(lanes, { period, gaps, by }) {
  const percent = (ms) => 100 * Math.min(1, Math.max(0, (ms - period.from) / (period.until - period.from)));
  const place = (from, until) => ({ left: `${percent(from)}%`, width: `${percent(until) - percent(from)}%` });
  const bar = (run) => {
    const { until_wall_ms, end_cause } = run.at(-1);
    const one = { ...run[0], until_wall_ms };
    const until = time(until_wall_ms);
    const ending = until ? `until ${until} (${end_cause})` : "still held";
    const others = run.length > 1 ? ` and ${run.length - 1} more` : "";
    const title = `${one.address}: ${one.kind} ${holder(one)}${others}, from ${beginning(one)}, ${ending}`;
    const earlier = one.began_earlier || +one.from_wall_ms < period.from ? ".earlier" : "";
    const later = end(one) > period.until ? ".later" : "";
    const style = place(+one.from_wall_ms, end(one));
    // The table has the same links for the keyboard.
    const attributes = { href: holderPage(one), tabindex: -1, title, style, "data-kind": one.kind };
    return h(`a.holding${earlier}${later}`, attributes, by === "holder" ? one.address : holder(one));
  };
  const lane = (holdings) => {
    const shortestMs = by === "workload" ? (period.until - period.from) / BARS_MAX : 0;
    const tracks = rows(holdings).map((row) => h("div.track", runs(row, shortestMs).map(bar)));
    const name = { address: addressLink, holder: holderLink, workload }[by](holdings[0]);
    return h("div.lane", h("div", name), h("div", tracks));
  };
  const missing = gaps.filter((gap) => +gap.until_wall_ms > period.from);
  const axis = h(
    "div.axis",
    missing.map((gap) => h("div", { "data-kind": "gap", style: place(+gap.from_wall_ms, end(gap)) })),
    ticks(period).map(({ at, label }) => h("div.tick", { style: { left: `${percent(at)}%` } }, h("span", label))),
  );
  const kinds = new Set([...lanes.flat().map(({ kind }) => kind), missing.length > 0 && "gap"]);
  const legend = Object.entries(LEGEND).map(
    ([kind, text]) => kinds.has(kind) && h("span", h("span.swatch", { "data-kind": kind }), text),
  );
  const caption = `${time(period.from)} to ${time(period.until)}. A pointed end goes on beyond that.`;
  return h(
    "figure",
    h("div.scroll", { tabindex: 0 }, h("div.lanes", axis, lanes.map(lane))),
    h("figcaption.row", legend, h("span", caption)),
  );
}
