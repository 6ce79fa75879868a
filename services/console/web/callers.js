// Who may have been behind the address of a node or an egress claim.
import { read } from "./api.js";
import { count, field, form, go, h, link, table } from "./dom.js";
import { sentence } from "./hints.js";
import { holderLink } from "./lanes.js";

// The default margin of `berthctl enrich`.
const MARGIN_MS = 2000;
const TIMEOUT_MS = 35_000;

const COLUMNS = {
  Candidate: (one) => holderLink(one.holding),
  Kind: (one) => one.holding.kind,
  Address: (one) => link("address", one.holding.address),
  "Made this call": (one) => one.called && "yes",
};

// The page's time is a whole second, and stands for all of it.
async function narrowed({ address, at, peer, port }) {
  const sighting = {
    address,
    from_wall_ms: at,
    until_wall_ms: at && +at + 999,
    peers: peer ? [peer] : [],
    ports: port ? [port] : [],
  };
  const request = { sightings: [sighting], margin_ms: MARGIN_MS };
  const { callers, gaps } = await read("Flows/ListCallers", request, TIMEOUT_MS);
  return { ...callers[0], gaps };
}

// `known` is what WhoHas has said about the address.
export async function callers(question, known, claim) {
  const { candidates, count: left, gaps = [] } = question.peer || question.port ? await narrowed(question) : known;
  const verdict = left === 1 ? "One candidate is left." : `${count(left)} candidates are left.`;
  const shared = claim
    ? [`${question.address} belongs to `, link("claim", claim), ", whose pods share it. "]
    : `${question.address} is a node's address, which its masqueraded pods share. `;
  return [
    h("p", shared, h("b", verdict)),
    gaps.map((gap) => h("p.warn", sentence(gap.message))),
    table(COLUMNS, candidates),
  ];
}

export function narrowing({ address, at, peer, port }) {
  const fields = [
    field("It called the address", "peer", { value: peer, placeholder: "203.0.113.9" }),
    field("On the port", "port", { value: port, type: "number", min: 1, max: 65535 }),
  ];
  return form(fields, "Find the pod", (said) => go("address", { name: address, at, ...said, peer: said.peer.trim() }));
}
