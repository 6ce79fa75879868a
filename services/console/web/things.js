// The pages of one address, pod, node, claim or ENI: what is true now, and its timeline.
import { around, parseCidr } from "./address.js";
import { read } from "./api.js";
import { callers, narrowing } from "./callers.js";
import { recentDenials } from "./denials.js";
import {
  facts,
  form,
  go,
  h,
  href,
  link,
  links,
  podLink,
  section,
  stateName,
  swatch,
  table,
  time,
  timeField,
} from "./dom.js";
import { sentence } from "./hints.js";
import { timeline } from "./history.js";
import { holdingsOf } from "./holdings.js";
import { holderLink } from "./lanes.js";
import { live, paged } from "./live.js";
import { outsideOfAddress, outsideOfPod } from "./outside.js";
import { refusals } from "./refusals.js";

const MARKS = { good: "✓ ", warn: "Waits: ", muted: "Then: " };

export async function address({ name, at, peer, port }) {
  const first = await read("Admin/WhoHas", { address: name, at_wall_ms: at });
  const { address } = first;
  const question = { address, at, peer, port };
  const ask = form(timeField("Who had it at", "at", at), "Ask", (said) =>
    go("address", { name: address, at: said.at, peer, port }),
  );
  return [
    address,
    section(
      at ? `At ${time(at)}` : "Now",
      live(() => whoHas(question)),
      ask,
      first.callers && narrowing(question),
    ),
    !at && outsideOfAddress(address),
    holdingsOf({ address }, "Its holders"),
    timeline({ address }),
  ];
}

async function whoHas(question) {
  const answer = await read("Admin/WhoHas", { address: question.address, at_wall_ms: question.at });
  const possible = answer.possible_holders.map((holding) => h("div", holderLink(holding)));
  return [
    answer.clock_gaps.map((gap) => h("p.warn", sentence(gap.message))),
    answer.callers ? await callers(question, answer.callers, answer.claim) : holder(question, answer, possible),
    (answer.callers || !answer.vswitch) && facts({ "Or possibly": possible }),
  ];
}

// `possible` names the other pods and claims that may have had the address, because a server's clock was wrong.
function holder({ address, at }, answer, possible) {
  const { vswitch, state, allocation, claim, host, reservation, since_wall_ms } = answer;
  const described = (element, text) => (text ? [element, h("small", text)] : element);
  const subnet = vswitch && href("vswitch", { name: vswitch, cidr: around(parseCidr(address), 0, 8), at });
  const other = answer.other_network;
  if (other)
    return facts({ Pod: described(holderLink(other), "from another network plugin"), Node: link("node", other.node) });
  if (!vswitch) return h("p", `${address} ${at ? "was" : "is"} outside every subnet.`);
  return facts({
    State: [swatch(stateName(state)), stateName(state)],
    "Reserved for": reservation && [reservation.owner, h("small", reservation.comment)],
    Pod: allocation && podLink(allocation),
    "Or possibly": possible,
    "Last held by": answer.last_holding && holderLink(answer.last_holding),
    Node: link("node", allocation?.node),
    ENI: link("eni", allocation?.eni),
    Claim: described(link("claim", claim), answer.claim_description),
    "Used by the host": host,
    "Withheld because": answer.withheld_reason,
    Since: time(since_wall_ms),
    Subnet: described(h("a", { href: subnet }, vswitch), answer.vswitch_description),
  });
}

export function pod({ name = "" }) {
  const [pod, namespace = "default", cluster = "default"] = name.split("/").reverse();
  const explain = () => read("Admin/ExplainPod", { cluster, namespace, pod });
  const explained = live(async () => {
    const answer = await explain();
    const step = ([level, title, ...text]) => h(`li.${level}`, h("b", MARKS[level], title), h("div", text));
    return [
      h("ol.steps", steps(answer).filter(Boolean).map(step)),
      h(
        "ul",
        answer.findings.map((finding) => h("li", finding)),
      ),
      facts({ Failover: answer.claim?.failover?.explanation }),
    ];
  });
  return [
    `Pod ${namespace}/${pod}`,
    section("How it gets its address", explained),
    outsideOfPod(explain),
    section(
      "NetworkPolicies",
      live(async () => policies(await explain())),
    ),
    section("Denied connections", recentDenials({ namespace, pod })),
    refusals("Refusals", { cluster, namespace, pod }),
    holdingsOf({ cluster, pod: `${namespace}/${pod}` }, "Addresses that it has had"),
    timeline({ cluster, pod: `${namespace}/${pod}` }),
  ];
}

// A follower's answer has none either, so an empty list must not claim that the pod is open.
function policies({ ingress_policies, egress_policies }) {
  if (ingress_policies.length + egress_policies.length === 0)
    return h("p.muted", "This server knows of no NetworkPolicy that selects this pod.");
  const names = (all) => (all.length > 0 ? all.map((name) => h("span.tag", name)) : "no policy restricts it");
  return facts({ Ingress: names(ingress_policies), Egress: names(egress_policies) });
}

// Each step is done (good), is what the pod waits for (warn), or is still to come (muted).
function steps({ allocations, claim, waits_for }) {
  const isBound = allocations.length > 0 && !waits_for;
  const handOver = waits_for && claim?.node;
  const addresses = links("address", isBound ? allocations.flatMap((one) => one.addresses) : (claim?.addresses ?? []));
  const places = allocations.map((one) =>
    h("div", `${one.attachment.interface} on `, link("node", one.node), " ", link("eni", one.eni)),
  );
  return [
    isBound || waits_for
      ? ["good", "Request", "Its node has asked for an address."]
      : ["warn", "Request", "No node has asked for its address lately. The pod is gone, or has not started."],
    claim &&
      (claim.lost_to
        ? ["warn", "Claim", `The cloud has given its static address to ${claim.lost_to}.`]
        : ["good", "Claim", link("claim", claim.name)]),
    handOver && ["warn", "Hand-over", "From ", link("node", claim.node), `: ${waits_for}`],
    waits_for && !handOver ? ["warn", "Address", waits_for] : [isBound ? "good" : "muted", "Address", addresses],
    isBound ? ["good", "Interface", places] : ["muted", "Interface"],
  ];
}

export function node({ name }) {
  const now = live(async () => {
    const one = await read("Admin/GetNode", { name });
    const pods = one.pod_capacity ? `${one.allocations} of ${one.pod_capacity}` : one.allocations;
    return facts({
      Addresses: links("address", one.addresses),
      Zone: one.zone,
      Identity: one.identity,
      Type: one.instance_type,
      Pool: one.pool,
      Pods: pods,
      "Warm addresses": one.idle,
      Fence: one.fence,
      Problem: one.trouble,
    });
  });
  const pods = {
    Pod: podLink,
    Addresses: (one) => links("address", one.addresses),
    Since: (one) => time(one.bound_wall_ms),
  };
  const enis = {
    ENI: (one) => link("eni", one.id),
    MAC: (one) => one.mac,
    Kind: (one) => one.kind,
    State: (one) => one.trouble ?? one.state,
    Pods: (one) => one.bound,
  };
  return [
    `Node ${name}`,
    section("Now", now),
    section(
      "ENIs",
      paged("Admin/ListEnis", { node: name }, "enis", (all) => table(enis, all, "This node has no ENI.")),
    ),
    section(
      "Pods",
      paged("Admin/ListAllocations", { node: name }, "allocations", (all) =>
        table(pods, all, "No pod on this node has an address."),
      ),
    ),
    timeline({ node: name }),
  ];
}

export const claimEnd = ({ ends_in_ms }) => ends_in_ms && time(Date.now() + +ends_in_ms).slice(0, 16);

export function claim({ name }) {
  const now = live(async () => {
    const one = await read("Admin/GetClaim", { name });
    return facts({
      State: one.state,
      Description: one.description,
      Addresses: links("address", one.addresses),
      Subnet: link("vswitch", one.vswitch),
      Pod: one.pod ? link("pod", `${one.cluster}/${one.namespace}/${one.pod}`, one.pod) : one.holder_pod,
      Node: link("node", one.node),
      "Release policy": one.policy,
      Ends: claimEnd(one),
      Failover: one.failover?.explanation,
      "A hand-over waits for": one.awaits,
      "Address taken by": one.lost_to,
      ...(one.egress && egressFacts(one)),
    });
  });
  return [`Claim ${name}`, section("Now", now), timeline({ claim: name })];
}

// Returns one line for each node: its ranges of ports, with adjacent blocks merged, and their total.
function portsByNode(blocks) {
  const nodes = new Map();
  for (const { node, first_port, last_port } of [...blocks].sort((one, other) => one.first_port - other.first_port)) {
    const ranges = nodes.get(node) ?? [];
    if (ranges.at(-1)?.last === first_port - 1) ranges.at(-1).last = last_port;
    else ranges.push({ first: first_port, last: last_port });
    nodes.set(node, ranges);
  }
  return [...nodes.keys()].sort().map((node) => {
    const ranges = nodes.get(node);
    const total = ranges.reduce((sum, { first, last }) => sum + last - first + 1, 0);
    const texts = ranges.map(({ first, last }) => `${first}-${last}`);
    return [`${texts.join(", ")} on `, link("node", node), ` (${total} ports)`];
  });
}

function egressFacts({ cluster, namespace, egress }) {
  const lines = (all) => all.map((parts) => h("div", parts));
  const podLink = ({ name }) => link("pod", `${cluster}/${namespace}/${name}`, name);
  return {
    Selects: egress.spec.pod_selector || "all pods",
    Destinations: egress.spec.destinations.join(", "),
    Except: egress.spec.except.join(", "),
    Pods: lines(egress.pods.map((pod) => [podLink(pod), " on ", link("node", pod.node)])),
    Ports: lines(portsByNode(egress.blocks)),
    "Draining ports": lines(portsByNode(egress.draining_blocks)),
    "Announced by": links("node", egress.announcing),
    Announcers: links("node", egress.announcers),
    "Not ready": egress.unready,
  };
}

export const eni = ({ name }) => [`ENI ${name}`, timeline({ eni: name })];
