// BGP peers, and the nodes' sessions with them.
import { call, read, session } from "./api.js";
import { count, h, link, links, section, table, time } from "./dom.js";
import { live } from "./live.js";

const ROWS_MAX = 200;
const NODES_MAX = 5;

const isUp = (one) => one.state === "Established";

const SESSIONS = {
  Node: (one) => link("node", one.node),
  Peer: (one) => one.peer,
  State: (one) => h(isUp(one) ? "span.good" : "b.bad", one.state),
  Since: (one) => time(one.since_wall_ms),
  Routes: (one) => isUp(one) && count(one.routes),
  "Graceful restart": (one) => isUp(one) && (one.graceful_restart ? "yes" : "no"),
  "Cause and remedy": (one) => one.error,
};

function selected({ nodes }) {
  if (!nodes) return "all";
  const more = nodes.names.length - NODES_MAX;
  return nodes.names.length === 0
    ? "none"
    : [links("node", nodes.names.slice(0, NODES_MAX)), more > 0 && ` and ${count(more)} more`];
}

const PEERS = {
  Peer: (one) => one.name,
  Address: (one) => [one.peer_address, h("small", `port ${one.peer_port}`)],
  "Router's AS": (one) => one.peer_asn,
  "Nodes' AS": (one) => one.my_asn,
  "Hold time": (one) => `${one.hold_time_s} s`,
  Password: (one) => (one.has_password ? "yes" : "no"),
  Communities: (one) => one.communities.map((community) => h("span.tag", community)),
  Nodes: selected,
  vSwitches: (one) => one.vswitches?.join(", ") || "all",
};

// Only the leader knows them. Those with a problem come first, so that the limit does not hide them.
async function sessions() {
  const all = (await call("Admin/ListBgpPeers", { with_sessions: true })).sessions;
  all.sort((one, other) => isUp(one) - isUp(other) || !one.error - !other.error);
  return [
    all.length > 0 && h("p", `${count(all.filter(isUp).length)} of ${count(all.length)} established.`),
    table(SESSIONS, all.slice(0, ROWS_MAX), "No node has a BGP peer."),
    all.length > ROWS_MAX &&
      h("p.muted", `These are the first ${ROWS_MAX}. `, h("code", "berthctl bgp sessions"), " lists all."),
  ];
}

async function peers() {
  return table(PEERS, (await read("Admin/ListBgpPeers")).peers, [
    `There is no BGP peer. ${session.may_change ? "Add" : "An administrator can add"} one with a BGPPeer object or `,
    h("code", "berthctl bgp set"),
  ]);
}

export const bgp = () => ["BGP", section("Sessions", live(sessions)), section("Peers", live(peers))];
