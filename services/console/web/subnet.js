// One subnet: its map, addresses, free blocks, forecast, largest users, reservations and tags.
import { around, parseCidr } from "./address.js";
import { AddressList } from "./addresses.js";
import { call, pause, read, repeat, session } from "./api.js";
import { Colouring } from "./colouring.js";
import {
  count,
  field,
  fill,
  form,
  go,
  h,
  href,
  live,
  moment,
  problem,
  say,
  section,
  table,
  tags,
  time,
  timeField,
} from "./dom.js";
import { forecast } from "./forecast.js";
import { timeline } from "./history.js";
import { describeBlock, inventory } from "./inventory.js";
import { AddressMap } from "./map.js";
import { outsideOfSubnet } from "./outside.js";
import { Player } from "./player.js";
import { remember } from "./query.js";

const change = { reason: "in the console" };
const MAP_BITS = 16;
const LARGEST = 10;
const COLOURINGS = { "": "State", namespace: "Namespace", node: "Node" };

export async function subnet({ name, cidr, at, by }) {
  const first = await read("Usage/GetAddressMap", { vswitch: name, cidr });
  const { vswitch } = first;
  const isIpv6 = first.subnet.includes(":");
  const settings = await read("Admin/GetVSwitch", { name: vswitch });
  const isZoomed = first.cidr !== first.subnet && parseCidr(first.cidr).hostBits < MAP_BITS;
  const map = mapWithSlider(first, +at || undefined, Object.hasOwn(COLOURINGS, by) ? by : "");
  const list = new AddressList(`${vswitch}-${isIpv6 ? "ipv6" : "ipv4"}`, isZoomed ? first.cidr : "");
  const free = h("div");
  const loading = follow(first, list, (all) => {
    list.show(all);
    map.setRows(all.rows);
    const next = h("div", freeBlocks(vswitch, all));
    if (!next.isEqualNode(free)) fill(free, [...next.childNodes]);
  });
  return [
    `${vswitch} · ${first.subnet}`,
    settings.description && h("p", settings.description),
    otherFamily(vswitch, isIpv6 ? settings.ipv4_cidr : settings.ipv6_cidr),
    section(`Map of ${first.cidr}`, map.element),
    section("Addresses and pods", loading, list.element),
    section("Largest free blocks", free),
    forecast(vswitch, isIpv6),
    section(
      settings.ipv4_cidr && settings.ipv6_cidr ? "Largest namespaces, IPv4 and IPv6 together" : "Largest namespaces",
      live(() => consumers(vswitch), 60_000),
    ),
    settings.network_kind !== "vpc" && outsideOfSubnet(vswitch),
    reservations(vswitch),
    tagging(vswitch),
    timeline({ vswitch }, "Changes of its settings"),
  ];
}

const otherFamily = (name, cidr) =>
  cidr && h("p", "This subnet also has ", h("a", { href: href("vswitch", { name, cidr }) }, cidr), ".");

// Reads the inventory again after a change, but spends at most a tenth of the time on that. Returns the place for errors.
function follow({ vswitch, subnet }, list, show) {
  const refusal = problem();
  let [shownRevision, restsUntil] = [null, 0];
  // The first reading begins before the page is shown.
  const place = location.hash;
  let wasShown = false;
  const isWanted = () => ((wasShown ||= refusal.isConnected) ? refusal.isConnected : place === location.hash);
  refusal.ariaBusy = true;
  repeat(refusal, 2000, async () => {
    const begun = performance.now();
    if (begun < restsUntil || list.list.body.querySelector(":focus-visible")) return;
    try {
      const { revision } = await call("Admin/ClusterStatus");
      if (revision !== shownRevision) show(await inventory(vswitch, subnet, isWanted));
      shownRevision = revision;
      restsUntil = begun + 10 * (performance.now() - begun);
      say(refusal, "");
    } catch (error) {
      say(refusal, `The list ${shownRevision ? "is out of date" : "cannot be read"}: ${error.message}`);
    }
    refusal.ariaBusy = null;
  });
  return refusal;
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
  const zoom = (cidr) => go("vswitch", { name: first.vswitch, cidr, at, by });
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
  const { allocation } = await read("Admin/WhoHas", { address: cell.address, at_wall_ms }).catch(() => ({}));
  if (element.cell === cell && allocation)
    say(element, `${text} to ${allocation.pod.namespace}/${allocation.pod.name} on ${allocation.node}`);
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

function reservations(name) {
  const columns = {
    Range: (one) => one.range,
    Owner: (one) => one.owner,
    Comment: (one) => one.comment,
    Ends: (one) => time(one.until_wall_ms) || "never",
  };
  const end = (range) =>
    confirm(`End the reservation of ${range}? Pods can then get these addresses.`) &&
    call("Usage/Unreserve", { change, range }).then(list.refresh);
  if (session.may_change) columns.Action = ({ range }) => form([], "End", () => end(range));
  const list = live(async () =>
    table(columns, (await read("Admin/GetVSwitch", { name })).reservations, "Nothing is reserved."),
  );
  const fields = [
    field("Address, range or CIDR", "range", { required: true }),
    field("Owner", "owner", { required: true }),
    field("Comment", "comment"),
    timeField("Ends", "until"),
  ];
  const reserve = ({ until, ...said }) =>
    call("Usage/Reserve", { change, ...said, until_wall_ms: moment(until) }).then(list.refresh);
  return section("Reservations", h("div.long", list), session.may_change && form(fields, "Reserve", reserve));
}

function tagging(vswitch) {
  const list = live(async () => tags((await read("Admin/GetVSwitch", { name: vswitch })).tags));
  const fields = [field("Key", "key", { required: true }), field("Value (empty removes it)", "value")];
  const tag = ({ key, value }) =>
    call("Usage/SetTags", { change, vswitch, ...(value ? { set: { [key]: value } } : { remove: [key] }) }).then(
      list.refresh,
    );
  return section(
    "Tags",
    list,
    h("small", "The tag warn-at says how full the subnet may get before a warning: warn-at=80 means 80 %."),
    session.may_change && form(fields, "Set tag", tag),
  );
}
