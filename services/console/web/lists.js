// The pages that are one table.
import { call, read, readFindings } from "./api.js";
import { count, facts, h, link, section, table, time, utc } from "./dom.js";
import { timeline } from "./history.js";
import { everyPage } from "./inventory.js";
import { List, rangesOf } from "./list.js";
import { live, paged } from "./live.js";
import { refusals } from "./refusals.js";
import { claimEnd } from "./things.js";

const WEEK_MS = 604_800_000;

export function search({ text = "" }) {
  const found = live(async () => {
    const { matches, more } = await read("Usage/ListMatches", { text });
    const columns = { Kind: (one) => one.kind, Name: (one) => link(one.kind, one.name), Details: (one) => one.detail };
    return [
      table(columns, matches, "No current pod, address, node, claim or subnet matches."),
      more && h("p.warn", "Only the first matches are shown. Type more of the name to narrow the search."),
    ];
  }, { isCostly: true });
  return [`Search: ${text}`, section("Now", found), timeline({ words: text }, "Events")];
}

function subject({ kind, cluster, namespace, name }) {
  if (kind === "Pod") return link("pod", `${cluster}/${namespace}/${name}`, `${namespace}/${name}`);
  if (kind === "NetworkPolicy") return `${namespace}/${name}`;
  if (kind === "Member") return link("cluster", name);
  if (kind === "BGPPeer") return link("bgp", name);
  return ["VSwitch", "Node", "Claim"].includes(kind) ? link(kind.toLowerCase(), name) : name;
}

const FINDINGS = {
  Problem: (one) => [h(one.severity === "error" ? "b.bad" : "b.warn", one.reason), h("small", one.severity)],
  Where: (one) => [subject(one), h("small", one.kind)],
  "Cause and remedy": (one) => [one.message, one.id && h("small", `ID: ${one.id}`)],
};

const ACKNOWLEDGED = {
  ...FINDINGS,
  Problem: (one) => [h("b", one.reason), h("small", one.severity)],
  Acknowledged: ({ acknowledgement: { reason, principal, until_wall_ms } }) => [
    reason,
    h("small", `by ${principal}, until ${time(until_wall_ms)}`),
  ],
};

export function attention() {
  const all = live(async () => {
    const { warnings, complete, left_out = [], acknowledged = [] } = await readFindings();
    const partial =
      !complete && h("p.warn", "A follower answered. Only the leader knows of waiting pods, leaks and silent members.");
    const lacking = left_out.map((sentence) => h("p.warn", `This list is not whole: ${sentence}.`));
    return [
      partial,
      lacking,
      table(FINDINGS, warnings, "Nothing needs attention."),
      warnings.some((one) => one.id) &&
        h("p", "To accept one for a while, run ", h("code", "berthctl finding acknowledge ID"), "."),
      acknowledged.length > 0 && [h("h2", "Acknowledged"), table(ACKNOWLEDGED, acknowledged)],
    ];
  });
  return ["Needs attention", section("", all), expiring(), refusals("Pods that were refused")];
}

const CLAIMS = {
  Claim: ["name", (one) => link("claim", one.name)],
  Addresses: ["first", (one) => addressLinks(one.addresses)],
  Subnet: ["vswitch", (one) => link("vswitch", one.vswitch)],
  State: ["state", (one) => one.state],
  Node: ["node", (one) => link("node", one.node)],
  "Release policy": ["policy", (one) => one.policy],
  Ends: ["ends", claimEnd],
};

const NODES = {
  Node: ["name", (one) => link("node", one.name)],
  Addresses: ["first", (one) => addressLinks(one.addresses)],
  Health: ["rank", ({ level, health }) => h(`span.${level}`, health)],
  Zone: ["zone", (one) => one.zone],
  Pool: ["pool", (one) => one.pool],
  Pods: ["pods", (one) => count(one.pods)],
  "Warm addresses": ["idle", (one) => count(one.idle)],
};
// The worst first.
const LEVELS = ["bad", "warn", "muted", "good"];

const addressLinks = (addresses) => addresses.map((address) => h("div.address", link("address", address)));

// Adds what a list sorts and filters addresses by.
function withAddresses(row) {
  const ranges = rangesOf(row.addresses);
  return { ...row, ranges, first: ranges[0]?.first };
}

function expiring() {
  const cells = Object.fromEntries(Object.entries(CLAIMS).map(([name, [, cell]]) => [name, cell]));
  const soonestFirst = (all) =>
    table(
      cells,
      all.sort((one, other) => one.ends_in_ms - other.ends_in_ms),
      "None.",
    );
  return section(
    "Claims that end within a week",
    h("div.names", paged("Admin/ListClaims", { ending_within_ms: WEEK_MS }, "claims", soonestFirst)),
  );
}

export function claims() {
  const options = {
    fileName: "claims",
    columns: CLAIMS,
    // The import knows a list of claims by its columns NAME, POLICY and REVISION.
    exported: "name addresses vswitch policy state node description ends_in_ms revision security_groups".split(" "),
    text: (one) => [one.name, one.addresses, one.vswitch, one.policy, one.state, one.node, one.description].join(" "),
    none: "No pod has a static address.",
  };
  const row = (one) => withAddresses({ ...one, ends: one.ends_in_ms && utc(Date.now() + +one.ends_in_ms) });
  const load = async () => ({ rows: (await everyPage(read, "Admin/ListClaims", {}, "claims")).map(row) });
  return ["Claims", expiring(), section("All claims", new List(options).live(load, { isCostly: true }))];
}

// Only the leader hears the agents, so a follower calls no node healthy.
function health(findings = [], session, isKnown) {
  const reasons = [...new Set(findings.map(({ reason }) => reason))].join(", ");
  if (findings.some(({ severity }) => severity === "error")) return ["bad", reasons];
  if (reasons) return ["warn", reasons];
  if (!session) return ["muted", "no agent"];
  if (session.state !== "open") return ["bad", "agent silent"];
  return isKnown ? ["good", "healthy"] : ["muted", "unknown"];
}

async function nodeRows() {
  const [all, sessions, { warnings, complete, reports_pending }] = await Promise.all([
    everyPage(read, "Admin/ListNodes", {}, "nodes"),
    everyPage(read, "Admin/ListSessions", {}, "sessions"),
    readFindings(),
  ]);
  const findings = Map.groupBy(warnings, ({ kind, name }) => kind === "Node" && name);
  const sessionOf = new Map(sessions.map((session) => [session.node, session]));
  const rows = all.map(({ name, addresses, zone, pool, allocations, idle }) => {
    const [level, text] = health(findings.get(name), sessionOf.get(name), complete && !reports_pending);
    const rank = `${LEVELS.indexOf(level)} ${text}`;
    return withAddresses({ name, addresses, level, health: text, rank, zone, pool, pods: allocations, idle });
  });
  return { rows };
}

export function nodes() {
  const exported = ["name", "addresses", "health", "zone", "pool", "pods", "idle"];
  const options = { fileName: "nodes", columns: NODES, exported, none: "No node is registered." };
  return ["Nodes", section("", new List(options).live(nodeRows, { isCostly: true }))];
}

async function members() {
  // `berthctl console` sends ClusterStatus to the server that answered last, so the leader is asked first.
  const { members, leader_id } = await read("Admin/ListMembers");
  const status = await call("Admin/ClusterStatus");
  // Only the leader knows how far the others are.
  const isKnown = members.some((one) => +one.matched_index);
  const state = (one) =>
    !isKnown ? "unknown" : one.recently_active ? h("span.good", "follows") : h("b.bad", "silent");
  const columns = {
    Member: (one) => one.name,
    Role: (one) => one.role,
    State: (one) => (one.id === leader_id ? h("b.good", "leads") : state(one)),
    "Log index": (one) => isKnown && one.matched_index,
    "Disk sync": (one) => one.sync_micros > 0 && `${count(one.sync_micros / 1000)} ms`,
    Endpoint: (one) => one.client_endpoint,
  };
  const about = facts({
    Id: status.cluster_id,
    Release: status.version,
    "Cluster version": status.cluster_version,
    Term: status.term,
    Revision: status.revision,
  });
  return [section("Members", table(columns, members)), section("", about)];
}

export const cluster = () => ["Cluster", live(members, { everyMs: 2000 })];
