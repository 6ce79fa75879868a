// The first page: all subnets, fullest first.
import { read, readFindings, session } from "./api.js";
import { count, h, href, section, tags } from "./dom.js";
import { bar, part, runsOut } from "./forecast.js";
import { everyPage } from "./inventory.js";
import { List, rangesOf } from "./list.js";
import { live } from "./live.js";

const COLUMNS = {
  Subnet: [
    "name",
    ({ forecast, vswitch, cidr }) => [
      h("a", { href: href("vswitch", { name: vswitch, cidr }) }, vswitch),
      h("small", part(forecast) || cidr),
    ],
  ],
  Zone: ["zone", (one) => one.zone],
  Used: ["used_percent", bar],
  "Runs out": ["full_in_days", (one) => runsOut(one, one.indexing)],
  Tags: ["tags", (one) => tags(one.forecast.tags)],
};

// The import knows a list of Berth's own by its column REVISION.
const IMPORTED = `ipv4_cidr ipv4_gateway ipv6_cidr ipv6_gateway exclusions cooling_ms fencing cloud_id namespaces
  description revision`.split(/\s+/);

// The settings that `berthctl import csv` needs, named as in `berthctl subnet list -o csv`.
async function importedFields(rows) {
  const all = await everyPage(read, "Admin/ListVSwitches", {}, "vswitches");
  return rows.map(({ name }) => {
    const one = all.find((one) => one.name === name);
    if (!one) throw new Error(`The subnet ${name} was just deleted. Export the list again.`);
    const nested = (field) => Object.entries(one[field] ?? {}).map(([key, value]) => [`${field}.${key}`, value]);
    const plain = IMPORTED.map((key) => [key, one[key]]);
    return Object.fromEntries([["network", one.network_kind], ...plain, ...nested("outside"), ...nested("tags").sort()]);
  });
}

export function subnets() {
  const creator = session.may_change ? "Create" : "An administrator can create";
  const options = {
    fileName: "subnets",
    columns: COLUMNS,
    key: "used_percent",
    direction: -1,
    exported: ["name", "zone", "cidr", "used", "usable", "used_percent", "full_in_days"],
    moreFields: importedFields,
    text: ({ name, cidr, zone, tags }) => [name, cidr, zone, tags].join(" "),
    none: `There is no subnet yet. ${creator} one with: berthctl vswitch create NAME --zone ZONE --cidr CIDR`,
  };
  return ["Subnets", live(warnings, { everyMs: 15_000 }), section("", new List(options).live(rows, { everyMs: 3000 }))];
}

async function warnings() {
  const { length } = (await readFindings()).warnings;
  return (
    length > 0 &&
    section(
      "",
      h(
        "a.warn",
        { href: "#/attention" },
        length === 1 ? "1 thing needs attention" : `${count(length)} things need attention`,
      ),
    )
  );
}

async function rows() {
  const { forecasts, indexing } = await read("Usage/ListForecasts");
  const row = (one) => ({
    ...one,
    forecast: one,
    indexing,
    name: one.vswitch,
    ranges: rangesOf([one.cidr]),
    tags: Object.entries(one.tags).map((tag) => tag.join("=")).sort().join(" "),
  });
  return { rows: forecasts.map(row) };
}
