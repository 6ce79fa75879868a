// Timelines, newest first, and the page that filters them.
import { read } from "./api.js";
import { button, field, form, go, h, link, say, section, stateName, swatch, time, timeField, update } from "./dom.js";
import { hints, sentence } from "./hints.js";
import { holdingsLink, standing } from "./holdings.js";
import { Watcher } from "./live.js";
import { historyRequest, namedFilter, withAddressesOfWords } from "./subject.js";

const KINDS = ["address", "pod", "node", "claim", "eni", "vswitch"];
const PAGE = 50;
const EVENTS_MAX = 500;
const CHANGES_MAX = 8;
// A search for words reads so many empty pages before it waits for a click.
const TRIES = 20;

export function historyPage({ kind = "address", name, namespace, cluster, by, words, from, until }) {
  const kinds = h(
    "select",
    { name: "kind" },
    KINDS.map((one) => h("option", { value: one, selected: one === kind }, one === "address" ? "address or pod" : one)),
  );
  const fields = [
    h("label", "Kind", kinds),
    field("Name", "name", { value: name }),
    field("Namespace", "namespace", { value: namespace }),
    field("Cluster", "cluster", { value: cluster, size: 10 }),
    field("By", "by", { value: by }),
    field("Words", "words", { value: words }),
    timeField("From", "from", from),
    timeField("Until", "until", until),
  ];
  const names = { namespace: namespace?.trim(), cluster: cluster?.trim(), ...namedFilter(kind, name?.trim()) };
  const filter = withAddressesOfWords({ ...names, words, from_wall_ms: from, until_wall_ms: until });
  const { words: otherWords, ...asked } = filter;
  // A holding has no caller, words or ENI.
  const hasStart = +from <= Math.min(until ?? Infinity, Date.now()) && !by && !otherWords && !asked.eni;
  return [
    "History",
    section(
      "",
      form(fields, "Filter", (said) => go("history", said)),
    ),
    hasStart && standing(asked),
    timeline({ ...filter, by }, "Events"),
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

// Returns a button that switches between pressed and not pressed, and then calls `onchange`.
function toggle(text, onchange) {
  const onclick = ({ target }) => {
    target.ariaPressed = !isPressed(target);
    onchange();
  };
  return h("button", { "aria-pressed": "false", onclick }, text);
}

const isPressed = (element) => element.ariaPressed === "true";

// The buttons only record what the user wants, and `load` does all reading. So pages always arrive in order.
class Timeline {
  list = h("ol.timeline");
  gaps = h("div");
  note = h("p.muted", { role: "status" });
  more = button("Show older", () => this.showOlder());
  pause = toggle("Pause", () => this.watcher.refresh());
  bookkeeping = toggle("Show bookkeeping", () => this.watcher.refresh());
  // The shown events, newest first.
  groups = [];
  groupsMax = EVENTS_MAX;

  constructor(filter) {
    this.filter = filter;
    this.request = historyRequest(filter);
    this.more.hidden = true;
    this.bookkeeping.hidden = Boolean(this.request.address);
    this.watcher = new Watcher(this.list, () => this.load(), { everyMs: 2000 });
  }

  showOlder() {
    this.wantsOlder = true;
    this.watcher.refresh();
  }

  async load() {
    const isBrief = !isPressed(this.bookkeeping);
    if (isBrief !== this.isBrief) Object.assign(this, { isBrief, groups: [], cursor: {}, revision: undefined });
    const needsOlder = !this.revision || (this.wantsOlder && !this.more.hidden);
    this.wantsOlder = false;
    if (needsOlder) await this.older();
    if (isPressed(this.pause)) throw new Error("Its timeline is paused.");
    await this.newer();
  }

  async page(fields) {
    const { address, claim, eni } = this.request;
    // The timeline of one address, claim or ENI needs each of its events.
    const view = { hide_bookkeeping: this.isBrief && !(address || claim || eni), fold_imports: this.isBrief };
    const page = await read("Admin/ListHistory", { ...this.request, ...view, page_size: PAGE, ...fields });
    update(
      this.gaps,
      page.gaps.map((gap) => h("p.warn", sentence(gap.message))),
    );
    return page;
  }

  show(groups) {
    this.groups = groups;
    update(
      this.list,
      groups.map((group) => event(group, this.request.address, this.isBrief)),
    );
  }

  async older(tries = TRIES) {
    const { groups, more, next_page_token, revision, kept_since_wall_ms } = await this.page({
      newest_first: true,
      ...this.cursor,
    });
    this.show([...this.groups, ...groups]);
    this.groupsMax += groups.length;
    this.revision ??= revision;
    this.cursor = { page_token: next_page_token };
    this.more.hidden = !more;
    const goesOn = more && groups.length === 0 && tries > 0 && this.list.isConnected;
    const none = this.list.firstChild ? "" : more ? "No recent event matches. " : "No event matches. ";
    const kept = !more && +kept_since_wall_ms ? `The retained history begins at ${time(kept_since_wall_ms)}.` : "";
    const why = none && !more ? await hints(this.filter) : [];
    if (none && this.filter.by) why.push("By takes a caller's whole name or role.");
    say(this.note, goesOn ? "Searching…" : none + [...why, kept].join(" ").trim());
    if (goesOn) await this.older(tries - 1);
  }

  async newer() {
    const { groups, more, revision } = await this.page({ after_revision: this.revision, page_size: EVENTS_MAX });
    if (more) return this.skip();
    if (BigInt(revision) > BigInt(this.revision)) this.revision = revision;
    if (groups.length === 0) return;
    say(this.note, "");
    const all = [...groups.reverse(), ...this.groups];
    this.show(all.slice(0, this.groupsMax));
    if (all.length <= this.groupsMax) return;
    this.cursor = { after_revision: this.groups.at(-1).revision };
    this.more.hidden = false;
  }

  // Begins again at the newest, so that the list never has a gap.
  async skip() {
    const { groups, more, next_page_token, revision } = await this.page({ newest_first: true });
    this.show(groups);
    Object.assign(this, { revision, cursor: { page_token: next_page_token } }).more.hidden = !more;
    say(
      this.note,
      "Events come faster than this page shows them, so it skips to the newest. Narrow the filter to see each one.",
    );
  }
}

export function timeline(filter, title = "Timeline") {
  const { pause, bookkeeping, watcher, gaps, list, note, more } = new Timeline(withAddressesOfWords(filter));
  const { node, claim, vswitch, from_wall_ms, until_wall_ms } = filter;
  const holdings =
    (node || claim || vswitch) &&
    holdingsLink({ node, claim, vswitch, from_wall_ms, until_wall_ms }, "Who held its addresses");
  return section(title, h("div.row.pager", pause, bookkeeping, holdings), watcher.refusal, gaps, note, list, more);
}
