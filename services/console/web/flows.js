// Who calls whom in a namespace.
import { rangeText, typedRange } from "./address.js";
import { call, read } from "./api.js";
import { button, count, field, form, go, h, href, link, say, section, time, timeField, update, utc } from "./dom.js";
import { graph, groupName } from "./graph.js";
import { sentence } from "./hints.js";
import { everyPage } from "./inventory.js";
import { List, rangesOf, wordsOf } from "./list.js";
import { live } from "./live.js";
import { settings } from "./query.js";

// Each question makes every node read its disk.
const REFRESH_MS = 30_000;
const TIMEOUT_MS = 35_000;
const NAMESPACES_MAX = 100;
const DNS_PORT = 53;
// The worst verdict comes first.
const LEVELS = { denied: "bad", audited: "warn", unknown: "muted", allowed: "good" };

function name({ kind, namespace, workload, node, address }) {
  if (workload) return `${namespace}/${workload}`;
  return kind === "node" ? `node:${node}` : address;
}

function endLink(end) {
  if (end.workload) return h("a", { href: href("holdings", { workload: name(end) }) }, name(end));
  return end.kind === "node" ? link("node", end.node, name(end)) : link("address", end.address);
}

const LIST = {
  fileName: "flows",
  columns: {
    From: ["from", (one) => endLink(one.source)],
    To: ["to", (one) => endLink(one.destination)],
    Port: ["port", (one) => (one.port ? `${one.protocol}/${one.port}` : one.protocol)],
    Verdict: ["rank", (one) => h(`span.${LEVELS[one.verdict] ?? "muted"}`, one.verdict)],
    Calls: ["calls", (one) => count(one.calls)],
    Open: ["open", (one) => one.open > 0 && count(one.open)],
    Last: ["last", (one) => time(one.last_wall_ms)],
  },
  key: "rank",
  exported: ["from", "to", "protocol", "port", "verdict", "calls", "last", "first", "open"],
  text: ({ from, to, protocol, port, verdict, open }) =>
    `${from} ${to} ${protocol}/${port} ${verdict} ${open ? "open" : ""}`,
  none: "No call was recorded in this period.",
};

const row = (flow) => ({
  ...flow,
  from: name(flow.source),
  to: name(flow.destination),
  calls: +flow.calls,
  open: +flow.open,
  port: flow.port || "",
  rank: Object.keys(LEVELS).indexOf(flow.verdict),
  first: utc(flow.first_wall_ms),
  last: utc(flow.last_wall_ms),
  ranges: rangesOf([flow.source.address, flow.destination.address]),
});

// A probe cannot be told from a node's other calls.
const isRoutine = ({ source, port, verdict }) =>
  (source.kind === "node" || port === DNS_PORT) && ["allowed", "unknown"].includes(verdict);

// The list and its drawing, which the filter and the chosen box narrow together.
class Calls {
  chosen = settings().only;
  showsRoutine = settings().probes === "shown";
  // The workloads that held each address or CIDR of the filter. Sums by workload have no pods' addresses.
  holders = new Map();
  warnings = h("div");
  drawing = h("div", { onkeydown: ({ key }) => key === "Escape" && this.choose() });
  routine = button("Draw probes and DNS", () => this.toggleRoutine());
  widen = button("", () => this.choose());

  constructor(request) {
    this.request = request;
    this.widen.hidden = true;
    const boxNames = (one) => [one.from, one.to, groupName(one.source), groupName(one.destination)];
    this.list = new List({
      ...LIST,
      controls: [this.routine, this.widen],
      figure: [this.warnings, this.drawing],
      admits: (one) => !this.chosen || boxNames(one).includes(this.chosen),
      holds: ({ from, to }, word) => [from, to].some((end) => this.holders.get(word)?.has(end)),
      onSelect: (rows) => this.draw(rows),
    });
    this.list.filter.addEventListener("input", () => this.refilter());
    this.element = this.list.live(() => this.load(), { everyMs: REFRESH_MS });
  }

  async load() {
    const answer = await call("Flows/ListFlows", { ...this.request, by_workload: true }, TIMEOUT_MS);
    const lacking = answer.gaps.map((gap) => sentence(gap.message));
    update(this.warnings, ...lacking.map((text) => h("p.warn", text)));
    this.period = { from_wall_ms: answer.from_wall_ms, until_wall_ms: answer.until_wall_ms };
    await this.findHolders(this.typedAddresses());
    const rows = answer.flows
      .map(row)
      .sort(
        (one, other) =>
          isRoutine(one) - isRoutine(other) || one.from.localeCompare(other.from) || one.to.localeCompare(other.to),
      );
    return { rows, missing: lacking.join(" ") };
  }

  typedAddresses() {
    return wordsOf(this.list.filter.value).filter(typedRange);
  }

  async findHolders(words) {
    for (const word of words) {
      const question = { ...this.period, address: rangeText(typedRange(word)) };
      const pods = (await everyPage(read, "Usage/ListHoldings", question, "holdings")).filter(
        ({ kind }) => kind === "pod",
      );
      this.holders.set(word, new Set(pods.map((one) => `${one.namespace}/${one.workload || one.pod}`)));
    }
  }

  refilter() {
    const words = this.typedAddresses().filter((word) => !this.holders.has(word));
    if (!this.period || words.length === 0) return;
    this.findHolders(words).then(
      () => this.list.select(0),
      (error) => say(this.list.refusal, error.message),
    );
  }

  choose(name) {
    this.chosen = name;
    this.list.change({ only: name });
    this.drawing.scrollIntoView({ block: "nearest" });
  }

  toggleRoutine() {
    this.showsRoutine = !this.showsRoutine;
    this.list.change({ probes: this.showsRoutine ? "shown" : undefined });
  }

  draw(rows) {
    const { chosen, drawing } = this;
    this.routine.ariaPressed = this.showsRoutine;
    this.widen.hidden = !chosen;
    say(this.widen, chosen ? `Show more than ${chosen}` : "");
    const drawn = rows.filter((one) => this.showsRoutine || !isRoutine(one));
    const hidden = rows.length - drawn.length;
    update(
      drawing,
      drawn.length > 0 && graph(drawn, this.request.namespace, { chosen, choose: (name) => this.choose(name) }),
      hidden > 0 &&
        h("p.muted", `Not drawn: DNS, and probes and other calls from nodes (${count(hidden)} of the rows below).`),
    );
  }
}

async function namespaces() {
  const { consumers } = await read("Usage/ListConsumers", { by: "namespace" });
  const names = consumers.map((one) => one.name.split("/").at(-1)).filter(Boolean);
  const choice = (namespace) => h("a", { href: href("flows", { namespace }) }, namespace);
  const choices = [...new Set(names)].slice(0, NAMESPACES_MAX).map(choice);
  return choices.length > 0 ? h("div.row", choices) : h("p.muted", "No pod has an address.");
}

export function flows({ from, until, ...query }) {
  const namespace = query.namespace?.trim().toLowerCase();
  const fields = [
    field("Namespace", "namespace", { value: namespace }),
    timeField("From", "from", from),
    timeField("Until", "until", until),
  ];
  const question = form(fields, "Show", (said) =>
    go("flows", {
      ...(said.namespace === namespace && settings()),
      ...said,
    }),
  );
  const title = from ? `Calls of ${namespace}` : `An hour of calls of ${namespace}`;
  const result = namespace
    ? section(title, new Calls({ namespace, from_wall_ms: from, until_wall_ms: until }).element)
    : section("Choose a namespace", live(namespaces, { isCostly: true }));
  return ["Flows", section("", question), result];
}
