// Everything that is not free in one subnet, and its free blocks. No single call has that, so it is put together here.
import { cidrText, parseCidr, parseRange, rangeText } from "./address.js";
import { read } from "./api.js";
import { STATES } from "./map.js";

// The server's limits: items on a page, and the parts of a subnet that a map names.
const PAGE_SIZE = 500;
const PARTS_MAX = 256;

export const compare = (one, other) => (one < other ? -1 : one > other ? 1 : 0);

// `get` is `read`, or fails once nobody waits for the answer.
export async function everyPage(get, method, fields, key) {
  let [items, page_token] = [[], ""];
  do {
    const page = await get(method, { ...fields, page_size: PAGE_SIZE, page_token });
    items.push(...page[key]);
    page_token = page.next_page_token;
  } while (page_token);
  return items;
}

// The addresses that the maps show as in use, by number. Exclusions and reservations are listed as ranges instead.
async function mapped(get, vswitch, parts) {
  const states = new Map();
  for (const cidr of parts) {
    const [map, { first }] = [await get("Usage/GetAddressMap", { vswitch, cidr }), parseCidr(cidr)];
    for (const found of map.states.matchAll(/[^01br]/g))
      states.set(first + BigInt(found.index), STATES[found[0]] ?? ["unknown", ""]);
  }
  return states;
}

function rowsOf(whole, { settings, states, allocations, claims }) {
  const isInside = ({ bits, first }) => bits === whole.bits && first >= whole.first && first <= whole.last;
  const [rows, earlierHolders] = [new Map(), []];
  const note = (first, fields) => rows.set(first, { first, last: first, ...rows.get(first), ...fields });
  const numbers = (addresses) => addresses.map(parseRange).filter(isInside);
  for (const [first, [state, details]] of states) note(first, { state, details });
  for (const { name, namespace, pod, addresses, vswitch } of claims) {
    for (const { first } of vswitch === settings.name ? numbers(addresses) : [])
      note(first, { state: "held", ...rows.get(first), claim: name, namespace, pod });
  }
  for (const allocation of allocations) {
    const { node, pod, bound_wall_ms } = allocation;
    const holder = { allocation, node, namespace: pod.namespace, pod: pod.name, since: +bound_wall_ms };
    for (const { first } of numbers(allocation.addresses)) {
      // During a live migration two pods have one address, and each gets a row.
      if (rows.get(first)?.allocation) earlierHolders.push(rows.get(first));
      // Any other state on the map is from before the pod came.
      const isTroubled = ["disputed", "foreign"].includes(rows.get(first)?.state);
      note(first, isTroubled ? holder : { ...holder, state: "bound", details: "" });
    }
  }
  const gateways = [settings.ipv4_gateway, settings.ipv6_gateway].filter(Boolean);
  const ranges = [
    ...settings.exclusions.map(parseRange).map((range) => {
      const hasGateway = numbers(gateways).some(({ first }) => first >= range.first && first <= range.last);
      return { ...range, state: "excluded", details: hasGateway ? "includes the gateway" : STATES.b[1] };
    }),
    ...settings.reservations.map(({ range, owner, comment }) => ({
      ...parseRange(range),
      state: "reservation",
      details: comment ? `${owner}: ${comment}` : owner,
    })),
  ];
  return [...earlierHolders, ...rows.values(), ...ranges.filter(isInside)]
    .map((row) => ({ ...row, address: rangeText({ ...row, bits: whole.bits }) }))
    .sort((one, other) => compare(one.first, other.first));
}

// The largest network that lies wholly in a range.
function largestCidr({ first, last, bits }) {
  for (let hostBits = bits; ; hostBits--) {
    const size = 1n << BigInt(hostBits);
    const start = ((first + size - 1n) / size) * size;
    if (start + size - 1n <= last) return cidrText({ first: start, bits, hostBits });
  }
}

// The gaps between sorted rows, largest first.
function freeBlocks(rows, { first, last, bits }) {
  const gaps = [];
  let next = first;
  for (const row of [...rows.filter((row) => row.first <= last), { first: last + 1n, last }]) {
    if (row.first > next) gaps.push({ first: next, last: row.first - 1n, size: row.first - next, bits });
    if (row.last >= next) next = row.last + 1n;
  }
  return gaps.sort((one, other) => compare(other.size, one.size));
}

export const describeBlock = (block) => ({ range: rangeText(block), size: block.size, cidr: largestCidr(block) });

// `missing` says what could not be read, if anything.
export async function inventory(vswitch, subnet, isWanted) {
  const get = (...call) => (isWanted() ? read(...call) : Promise.reject(new Error("The page was left.")));
  const whole = parseRange(subnet);
  const { blocks, now_wall_ms } = await get("Usage/GetAddressMap", { vswitch, cidr: subnet });
  const [settings, states, allocations, claims] = await Promise.all([
    get("Admin/GetVSwitch", { name: vswitch }),
    mapped(get, vswitch, blocks),
    everyPage(get, "Admin/ListAllocations", { vswitch }, "allocations"),
    everyPage(get, "Admin/ListClaims", {}, "claims"),
  ]);
  const rows = rowsOf(whole, { settings, states, allocations, claims });
  const last = blocks.length < PARTS_MAX ? whole.last : parseRange(blocks.at(-1)).last;
  const missing =
    last < whole.last &&
    `The addresses in use are scattered over too many parts of this subnet. Above ${rangeText({ ...whole, first: last, last })} only pods, claims, reservations and exclusions are listed, and no free blocks.`;
  return { rows, free: freeBlocks(rows, { ...whole, last }), missing, bits: whole.bits, readAt: +now_wall_ms };
}
