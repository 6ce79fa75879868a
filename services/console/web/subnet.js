// One subnet: its map, addresses, free blocks, forecast and largest users.
import { around, parseCidr } from "./address.js";
import { AddressList } from "./addresses.js";
import { pause, read } from "./api.js";
import { Colouring } from "./colouring.js";
import { count, form, go, h, href, say, section, table, update } from "./dom.js";
import { forecast } from "./forecast.js";
import { timeline } from "./history.js";
import { describeBlock, inventory } from "./inventory.js";
import { holder } from "./lanes.js";
import { live, Watcher } from "./live.js";
import { AddressMap } from "./map.js";
import { outsideOfSubnet } from "./outside.js";
import { Player } from "./player.js";
import { remember, settings } from "./query.js";
import { reservations, tagging } from "./settings.js";

const MAP_BITS = 16;
const LARGEST = 10;
const COLOURINGS = { "": "State", namespace: "Namespace", node: "Node" };

export async function subnet({ name, cidr, at, by }) {
  const first = await read("Usage/GetAddressMap", { vswitch: name, cidr });
  const { vswitch } = first;
  const isIpv6 = first.subnet.includes(":");
  const row = await read("Admin/GetVSwitch", { name: vswitch });
  const isZoomed = first.cidr !== first.subnet && parseCidr(first.cidr).hostBits < MAP_BITS;
  const map = mapWithSlider(first, +at || undefined, Object.hasOwn(COLOURINGS, by) ? by : "");
  const list = new AddressList(`${vswitch}-${isIpv6 ? "ipv6" : "ipv4"}`, isZoomed ? first.cidr : "");
  const free = h("div");
  const loading = follow(first, list, (all) => {
    list.show(all);
    map.setRows(all.rows);
    update(free, freeBlocks(vswitch, all));
  });
  return [
    `${vswitch} · ${first.subnet}`,
    live(() => introduction(vswitch, isIpv6)),
    section(`Map of ${first.cidr}`, map.element),
    section("Addresses and pods", loading, list.element),
    section("Largest free blocks", free),
    forecast(vswitch, isIpv6),
    section(
      row.ipv4_cidr && row.ipv6_cidr ? "Largest namespaces, IPv4 and IPv6 together" : "Largest namespaces",
      live(() => consumers(vswitch), { everyMs: 10_000, isCostly: true }),
    ),
    row.network_kind !== "vpc" && outsideOfSubnet(vswitch),
    reservations(vswitch),
    tagging(vswitch),
    timeline({ vswitch }, "Changes of its settings"),
  ];
}

async function introduction(name, isIpv6) {
  const { description, ipv4_cidr, ipv6_cidr } = await read("Admin/GetVSwitch", { name });
  const cidr = isIpv6 ? ipv4_cidr : ipv6_cidr;
  return [
    description && h("p", description),
    cidr && h("p", "This subnet also has ", h("a", { href: href("vswitch", { name, cidr }) }, cidr), "."),
  ];
}

// Reads the inventory again whenever the ledger has changed. Returns the place for errors.
function follow({ vswitch, subnet }, { element }, show) {
  let shownRevision;
  const load = async () => {
    try {
      const { revision } = await read("Admin/ListMembers");
      if (revision !== shownRevision) show(await inventory(vswitch, subnet, () => element.isConnected));
      shownRevision = revision;
    } catch (error) {
      throw Object.assign(error, { message: `The list cannot be read: ${error.message}` });
    }
  };
  return new Watcher(element, load, { everyMs: 2000, isCostly: true }).refusal;
}

function freeBlocks(name, { free, missing }) {
  const columns = {
    Range: (one) => one.range,
    Addresses: (one) => count(Number(one.size)),
    "Largest CIDR in it": ({ cidr }) => h("a", { href: href("vswitch", { name, cidr }) }, cidr),
  };
  return [
    missing && h("p.warn", missing),
    table(columns, free.slice(0, LARGEST).map(describeBlock), "No address is free."),
    free.length > LARGEST && h("small", `These are the ${LARGEST} largest of ${count(free.length)} free blocks.`),
  ];
}

function mapWithSlider(first, start, by) {
  let at, timer, answer, rows, colouring;
  const pointed = h(
    "p",
    { role: "status" },
    "Point at the map, or use the arrow keys on it. Click or press Enter to look closer.",
  );
  const zoom = (cidr) => go("vswitch", { name: first.vswitch, cidr, at, by, covers: settings().covers });
  const map = new AddressMap({
    point: (cell) => describe(pointed, cell, at),
    open: ({ cidr, address }) => (cidr ? zoom(cidr) : go("address", { name: address, at })),
  });
  // The page's address has the moment and the colouring, so that it can be shared. Browsers limit how often it may change.
  const share = () => pointed.isConnected && remember({ at: at || undefined, by: by || undefined });
  const recolour = () => {
    colouring = by && rows ? new Colouring(rows, by, first.cidr) : undefined;
    map.show(answer, colouring, at);
  };
  const player = new Player(first, start, (newest, shown) => {
    if (at !== shown) timer = (clearTimeout(timer), setTimeout(share, 300));
    [answer, at] = [newest, shown];
    map.show(answer, colouring, at);
  });
  const choice = h(
    "select",
    { name: "by", onchange: () => ((by = choice.value), share(), recolour()) },
    Object.entries(COLOURINGS).map(([value, text]) => h("option", { value, selected: value === by }, text)),
  );
  const controls = [otherParts(first, zoom), player.element, h("div.row", h("label", "Colour by", choice))];
  return {
    element: h("div.columns", h("div", map.canvas, caption(first)), h("div", controls, map.legend, pointed)),
    setRows: (newest) => ((rows = newest), recolour()),
  };
}

function caption({ cidr, subnet }) {
  const { hostBits } = parseCidr(cidr);
  return h(
    "small",
    hostBits > 8 && "Each block has 256 addresses, and is labelled with the first. ",
    hostBits === MAP_BITS && cidr !== subnet && `The map shows 65,536 addresses of ${subnet} at a time.`,
  );
}

function otherParts({ cidr, subnet, blocks }, zoom) {
  const outer = around(parseCidr(cidr), 0, Math.min(MAP_BITS, parseCidr(subnet).hostBits));
  const parts = [...new Set([outer, ...blocks])].filter((part) => part !== cidr);
  const choice = h(
    "label",
    `Other parts of ${subnet}`,
    h(
      "select",
      { name: "part" },
      parts.map((part) => h("option", part)),
    ),
  );
  if (parts.length === 1 && outer !== cidr) return form([], `Zoom out to ${outer}`, () => zoom(outer));
  return parts.length > 0 && form(choice, "Open", ({ part }) => zoom(part));
}

// Asks who holds an address once the pointer rests on it.
async function describe(element, cell, at_wall_ms) {
  const text = `${cell.cidr ?? cell.address}: ${cell.summary}`;
  element.cell = cell;
  if (!element.textContent.startsWith(`${text} to `)) say(element, text);
  await pause(100);
  if (element.cell !== cell || cell.summary !== "bound") return;
  const answer = await read("Admin/WhoHas", { address: cell.address, at_wall_ms }).catch(() => ({}));
  if (element.cell !== cell || !answer.allocation) return;
  const { pod, node } = answer.allocation;
  const others = answer.possible_holders.map((holding) => `, or possibly to ${holder(holding)}`);
  say(element, `${text} to ${pod.namespace}/${pod.name} on ${node}${others.join("")}`);
}

async function consumers(vswitch) {
  const columns = {
    Namespace: (one) => one.name,
    Addresses: (one) => count(one.addresses),
    Static: (one) => count(one.static_addresses),
    Share: (one) => `${count(one.percent)} %`,
  };
  const { consumers } = await read("Usage/ListConsumers", { vswitch });
  return [
    table(columns, consumers.slice(0, LARGEST), "No pod has an address here."),
    consumers.length > LARGEST && h("small", `These are the ${LARGEST} largest. The list of addresses has all.`),
  ];
}
