// Timelines, newest first, and the page that filters them.
import { read, repeat } from "./api.js";
import {
  button,
  field,
  fill,
  form,
  go,
  h,
  link,
  moment,
  problem,
  say,
  section,
  stateName,
  swatch,
  time,
  timeField,
} from "./dom.js";
import { hints } from "./hints.js";
import { holdingsLink, standing } from "./holdings.js";

const KINDS = ["address", "pod", "node", "claim", "eni", "vswitch"];
const PAGE = 50;
const EVENTS_MAX = 500;
const CHANGES_MAX = 8;
// A search for words reads so many empty pages before it waits for a click.
const TRIES = 20;

export function historyPage({ kind = "address", name, namespace, by, words, from, until }) {
  const kinds = h(
    "select",
    { name: "kind" },
    KINDS.map((one) => h("option", { selected: one === kind }, one)),
  );
  const fields = [
    h("label", "Kind", kinds),
    field("Name", "name", { value: name }),
    field("Namespace", "namespace", { value: namespace }),
    field("By", "by", { value: by }),
    field("Words", "words", { value: words }),
    timeField("From", "from", from),
    timeField("Until", "until", until),
  ];
  const filter = (said) => go("history", { ...said, from: moment(said.from), until: moment(said.until) });
  const asked = { [kind]: name?.trim() || undefined, namespace, from_wall_ms: from, until_wall_ms: until };
  // A holding has no caller, words or ENI.
  const hasStart = +from <= Math.min(until ?? Infinity, Date.now()) && !by && !words && !asked.eni;
  return [
    "History",
    section("", form(fields, "Filter", filter)),
    hasStart && standing(asked),
    timeline({ ...asked, by, words }, "Events"),
  ];
}

// The server names a holder as "bound NAMESPACE/POD on NODE".
function linked(text, cluster) {
  const [, pod, node] = /^bound ([^/ ]+\/[^/ ]+) on (\S+)$/.exec(text) ?? [];
  return pod && cluster
    ? ["bound to ", link("pod", `${cluster}/${pod}`, pod), " on ", link("node", node)]
    : text || "none";
}

function event({ changes, wall_time_ms, revision, cause, principal, reason }, address, isBrief) {
  const cluster = changes.find(({ kind }) => kind === "allocation")?.key.split("/")[0];
  const telling = changes.filter(({ kind, key }) =>
    address ? key === address : !isBrief || !["request", "tombstone", "allocation"].includes(kind),
  );
  const shown = telling.length > 0 ? telling : changes;
  const state = shown.findLast(({ kind }) => kind === "address")?.state_after;
  const line = ({ kind, key, before, after }) =>
    h(
      "div",
      `${kind} `,
      KINDS.includes(kind) ? link(kind, key) : key,
      ": ",
      before && [linked(before, cluster), " → "],
      linked(after, cluster),
    );
  return h(
    "li",
    { "data-revision": revision },
    swatch(state ? stateName(state) : "muted"),
    h("b", `${time(wall_time_ms)} ${cause}`),
    h("span.muted", ` by ${principal} `),
    reason && h("q", reason),
    shown.slice(0, CHANGES_MAX).map(line),
    shown.length > CHANGES_MAX && h("small", `and ${shown.length - CHANGES_MAX} more changes`),
  );
}

class Timeline {
  list = h("ol.timeline", { "aria-busy": true });
  note = h("p.muted", { role: "status" });
  refusal = problem();
  more = button("Show older", () => this.attempt(async () => this.more.hidden || this.older()));
  tail = h(
    "button",
    { "aria-pressed": "false", onclick: () => (this.tail.ariaPressed = this.tail.ariaPressed !== "true") },
    "Live tail",
  );
  bookkeeping = h("button", { "aria-pressed": "false", onclick: () => this.toggle() }, "Show bookkeeping");
  cursor = {};

  constructor(filter) {
    this.filter = filter;
    this.more.hidden = true;
    this.bookkeeping.hidden = Boolean(filter.address);
    repeat(this.list, 1000, () => {
      if (!this.revision) return this.attempt(async () => this.revision || this.older());
      if (this.tail.ariaPressed === "true") return this.attempt(() => this.newer());
    });
  }

  // One step at a time, in order.
  attempt(step) {
    this.last = Promise.resolve(this.last).then(async () => {
      say(this.refusal, (await step().catch((error) => error))?.message ?? "");
      this.list.ariaBusy = null;
    });
    return this.last;
  }

  toggle() {
    this.bookkeeping.ariaPressed = this.bookkeeping.ariaPressed !== "true";
    return this.attempt(() => {
      fill(this.list);
      Object.assign(this, { cursor: {}, revision: undefined });
      return this.older();
    });
  }

  async page(fields) {
    const { address, claim, eni } = this.filter;
    const isBrief = this.bookkeeping.ariaPressed !== "true";
    // The timeline of one address, claim or ENI needs each of its events.
    const hide_bookkeeping = isBrief && !(address || claim || eni);
    const view = { hide_bookkeeping, fold_imports: isBrief, with_reservations: true };
    const page = await read("Admin/ListHistory", { ...this.filter, ...view, page_size: PAGE, ...fields });
    return { ...page, items: page.groups.map((group) => event(group, address, isBrief)) };
  }

  async older(tries = TRIES) {
    const { items, more, next_page_token, revision, kept_since_wall_ms } = await this.page({
      newest_first: true,
      ...this.cursor,
    });
    this.list.append(...items);
    this.revision ??= revision;
    this.cursor = { page_token: next_page_token };
    this.more.hidden = !more;
    const goesOn = more && items.length === 0 && tries > 0 && this.list.isConnected;
    const none = this.list.firstChild ? "" : more ? "No recent event matches. " : "No event matches. ";
    const kept = !more && +kept_since_wall_ms ? `The retained history begins at ${time(kept_since_wall_ms)}.` : "";
    const why = none && !more ? await hints(this.filter) : [];
    if (none && this.filter.by) why.push("By takes a caller's whole name or role.");
    say(this.note, goesOn ? "Searching…" : none + [...why, kept].join(" ").trim());
    if (goesOn) await this.older(tries - 1);
  }

  async newer() {
    const { items, more, revision } = await this.page({ after_revision: this.revision });
    if (more) return this.skip();
    this.list.prepend(...items.reverse());
    if (BigInt(revision) > BigInt(this.revision)) this.revision = revision;
    if (items.length > 0) say(this.note, "");
    if (this.list.children.length <= EVENTS_MAX) return;
    fill(this.list, [...this.list.children].slice(0, EVENTS_MAX));
    this.cursor = { after_revision: this.list.lastChild.dataset.revision };
    this.more.hidden = false;
  }

  // Begins again at the newest, so that the list never has a gap.
  async skip() {
    const { items, more, next_page_token, revision } = await this.page({ newest_first: true });
    fill(this.list, items);
    Object.assign(this, { revision, cursor: { page_token: next_page_token } }).more.hidden = !more;
    say(
      this.note,
      "Events come faster than this page shows them, so it skips to the newest. Narrow the filter to see each one.",
    );
  }
}

export function timeline(filter, title = "Timeline") {
  const { tail, bookkeeping, refusal, list, note, more } = new Timeline(filter);
  const { node, claim, vswitch, from_wall_ms, until_wall_ms } = filter;
  const holdings =
    (node || claim || vswitch) &&
    holdingsLink({ node, claim, vswitch, from_wall_ms, until_wall_ms }, "Who held its addresses");
  return section(title, h("div.row.pager", tail, bookkeeping, holdings), refusal, note, list, more);
}
