// The pages that are one table.
import { call, readLeader } from "./api.js";
import { count, facts, h, link, links, live, paged, section, table, time } from "./dom.js";
import { timeline } from "./history.js";
import { refusals } from "./refusals.js";
import { claimEnd } from "./things.js";

const WEEK_MS = 604_800_000;

export function search({ text = "" }) {
  const found = live(async () => {
    const { matches, more } = await readLeader("Usage/ListMatches", { text });
    const columns = { Kind: (one) => one.kind, Name: (one) => link(one.kind, one.name), Details: (one) => one.detail };
    return [
      table(columns, matches, "No current pod, address, node, claim or subnet matches."),
      more && h("p.warn", "Only the first matches are shown. Type more of the name to narrow the search."),
    ];
  }, 60_000);
  return [`Search: ${text}`, section("Now", found), timeline({ words: text }, "Events with these words")];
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
    const { warnings, complete, left_out = [], acknowledged = [] } = await readLeader("Usage/ListWarnings");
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
  Claim: (one) => link("claim", one.name),
  Addresses: (one) => links("address", one.addresses),
  State: (one) => one.state,
  Node: (one) => link("node", one.node),
  "Release policy": (one) => one.policy,
  Ends: claimEnd,
};

function expiring() {
  const soonestFirst = (all) =>
    table(
      CLAIMS,
      all.sort((one, other) => one.ends_in_ms - other.ends_in_ms),
      "None.",
    );
  return section(
    "Claims that end within a week",
    paged("Admin/ListClaims", { ending_within_ms: WEEK_MS }, "claims", soonestFirst),
  );
}

export function claims() {
  return [
    "Claims",
    expiring(),
    section(
      "All claims",
      paged("Admin/ListClaims", {}, "claims", (all) => table(CLAIMS, all, "No pod has a static address.")),
    ),
  ];
}

export function nodes() {
  const columns = {
    Node: (one) => link("node", one.name),
    Zone: (one) => one.zone,
    Pool: (one) => one.pool,
    Pods: (one) => one.allocations,
    "Warm addresses": (one) => one.idle,
  };
  return [
    "Nodes",
    section(
      "",
      paged("Admin/ListNodes", {}, "nodes", (all) => table(columns, all, "No node is registered.")),
    ),
  ];
}

async function members() {
  const [status, { members, leader_id }] = await Promise.all([
    call("Admin/ClusterStatus"),
    readLeader("Admin/ListMembers"),
  ]);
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

export const cluster = () => ["Cluster", live(members, 2000)];
