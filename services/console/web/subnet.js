// One subnet: its map, forecast, largest users, reservations and tags.
import { around, parseCidr } from "./address.js";
import { call, pause, read, session } from "./api.js";
import { count, field, form, go, h, href, live, moment, say, section, table, tags, time, timeField } from "./dom.js";
import { forecast } from "./forecast.js";
import { timeline } from "./history.js";
import { AddressMap } from "./map.js";
import { Player } from "./player.js";

const change = { reason: "in the console" };

export async function subnet({ name, cidr, at }) {
  const first = await read("Usage/GetAddressMap", { vswitch: name, cidr });
  const { vswitch } = first;
  return [
    `${vswitch} · ${first.cidr}`,
    section("", mapWithSlider(first, +at || undefined)),
    forecast(vswitch, first.cidr.includes(":")),
    section(
      "Largest namespaces",
      live(() => consumers(vswitch), 60_000),
    ),
    reservations(vswitch),
    tagging(vswitch),
    timeline({ vswitch }, "Changes of its settings"),
  ];
}

function mapWithSlider(first, start) {
  let at, timer;
  const pointed = h(
    "p",
    { role: "status" },
    "Point at the map, or use the arrow keys on it. Click or press Enter to look closer.",
  );
  const zoom = (cidr) => go("vswitch", { name: first.vswitch, cidr, at });
  const map = new AddressMap({
    point: (cell) => describe(pointed, cell, at),
    open: ({ cidr, address }) => (cidr ? zoom(cidr) : go("address", { name: address, at })),
  });
  // The page's address has the moment, so that it can be shared. Browsers limit how often it may change.
  let own = location.hash;
  const remember = () =>
    pointed.isConnected &&
    own === location.hash &&
    history.replaceState(null, "", (own = href("vswitch", { name: first.vswitch, cidr: first.cidr, at })));
  const player = new Player(first, start, (answer, shown) => {
    if (at !== shown) timer = (clearTimeout(timer), setTimeout(remember, 300));
    at = shown;
    map.show(answer);
  });
  return h("div.columns", h("div", map.canvas), h("div", otherParts(first, zoom), player.element, map.legend, pointed));
}

function otherParts({ cidr, subnet, blocks }, zoom) {
  const outer = around(parseCidr(cidr), 0, Math.min(16, parseCidr(subnet).hostBits));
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
  return table(
    columns,
    (await read("Usage/ListConsumers", { vswitch })).consumers.slice(0, 10),
    "No pod has an address here.",
  );
}

function reservations(name) {
  const columns = {
    Range: (one) => one.range,
    Owner: (one) => one.owner,
    Comment: (one) => one.comment,
    Ends: (one) => time(one.until_wall_ms) || "never",
  };
  const end = (range) =>
    confirm(`Let pods have ${range}?`) && call("Usage/Unreserve", { change, range }).then(list.refresh);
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
  return section("Reservations", list, session.may_change && form(fields, "Reserve", reserve));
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
    h("small", "The tag warn-at sets the warning threshold, in per cent."),
    session.may_change && form(fields, "Set tag", tag),
  );
}
