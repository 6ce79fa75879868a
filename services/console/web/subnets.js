// The first page: all subnets, fullest first.
import { read, readLeader, session } from "./api.js";
import { count, h, href, live, section, tags } from "./dom.js";
import { bar, part, runsOut } from "./forecast.js";
import { liveList, rangesOf } from "./list.js";

const COLUMNS = {
  Subnet: [
    "subnet",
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

export function subnets() {
  const creator = session.may_change ? "Create" : "An administrator can create";
  const options = {
    fileName: "subnets",
    columns: COLUMNS,
    key: "used_percent",
    direction: -1,
    exported: ["subnet", "cidr", "zone", "used", "usable", "used_percent", "full_in_days", "tags"],
    text: ({ subnet, cidr, zone, tags }) => [subnet, cidr, zone, tags].join(" "),
    none: `There is no subnet yet. ${creator} one with: berthctl vswitch create NAME --zone ZONE --cidr CIDR`,
  };
  return ["Subnets", live(warnings, 15_000), section("", liveList(options, rows, 3000))];
}

async function warnings() {
  const { length } = (await readLeader("Usage/ListWarnings")).warnings;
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
    subnet: one.vswitch,
    ranges: rangesOf([one.cidr]),
    tags: Object.entries(one.tags).map((tag) => tag.join("=")).sort().join(" "),
  });
  return { rows: forecasts.map(row) };
}
