// Who calls whom in a namespace.
import { call, read } from "./api.js";
import { count, field, fill, form, go, h, href, link, live, moment, section, time, timeField, utc } from "./dom.js";
import { graph } from "./graph.js";
import { sentence } from "./hints.js";
import { liveList, rangesOf } from "./list.js";

// Each question makes every node read its disk.
const REFRESH_MS = 30_000;
const TIMEOUT_MS = 35_000;
const NAMESPACES_MAX = 100;
const LEVELS = { allowed: "good", denied: "bad", audited: "warn" };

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
    Verdict: ["verdict", (one) => h(`span.${LEVELS[one.verdict] ?? "muted"}`, one.verdict)],
    Calls: ["calls", (one) => count(one.calls)],
    Last: ["last", (one) => time(one.last_wall_ms)],
  },
  exported: ["from", "to", "protocol", "port", "verdict", "calls", "first", "last"],
  text: ({ from, to, protocol, port, verdict }) => `${from} ${to} ${protocol}/${port} ${verdict}`,
  none: "No call was recorded in this period.",
};

const row = (flow) => ({
  ...flow,
  from: name(flow.source),
  to: name(flow.destination),
  calls: +flow.calls,
  first: utc(flow.first_wall_ms),
  last: utc(flow.last_wall_ms),
  ranges: rangesOf([flow.source.address, flow.destination.address]),
});

function calls(request) {
  const drawing = h("div");
  const load = async () => {
    const { flows, gaps } = await call("Flows/ListFlows", { ...request, by_workload: true }, TIMEOUT_MS);
    const lacking = gaps.map((gap) => sentence(gap.message));
    const warnings = lacking.map((text) => h("p.warn", text));
    fill(drawing, warnings, flows.length > 0 && graph(flows, request.namespace));
    return { rows: flows.map(row), missing: lacking.join(" ") };
  };
  return [drawing, liveList(LIST, load, REFRESH_MS)];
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
    go("flows", { ...said, from: moment(said.from), until: moment(said.until) }),
  );
  const title = from ? `Calls of ${namespace}` : `An hour of calls of ${namespace}`;
  const result = namespace
    ? section(title, calls({ namespace, from_wall_ms: from, until_wall_ms: until }))
    : section("Choose a namespace", live(namespaces, REFRESH_MS));
  return ["Flows", section("", question), result];
}
