// How full a subnet is, how it grows, and what if.
import { read } from "./api.js";
import { count, facts, field, form, h, section, time } from "./dom.js";
import { live } from "./live.js";
import { projection } from "./projection.js";

const HOUR_MS = 3_600_000;
const WEEKDAYS = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];

export function bar({ vswitch, used, usable, used_percent, warning_percent, running_out }) {
  const percent = Math.min(100, Math.floor(used_percent));
  const level = percent === 100 ? "bad" : percent >= warning_percent || running_out ? "warn" : "good";
  const meter = { role: "meter", "aria-label": `Use of ${vswitch}`, "aria-valuenow": percent };
  return [
    h(
      `div.bar.${level}`,
      meter,
      h("span", { style: { width: `${percent}%` } }),
      h("span.threshold", { style: { left: `${warning_percent}%` } }),
    ),
    h(
      "small",
      h(`b.${level}`, `${percent} %`),
      ` · ${count(used)} of ${count(usable)} · warning at ${warning_percent} %`,
    ),
  ];
}

// The ranges to which networks are limited; false if the whole subnet counts.
export const part = ({ ranges = [], networks }) =>
  ranges.length > 0 && `${ranges.join(", ")} (network ${networks.join(", ")})`;

export function runsOut(forecast, indexing) {
  const { used, usable, growth_per_day, full_in_days, earliest_days, latest_days, running_out } = forecast;
  const days = (number) => count(number < 10 ? number : Math.round(number));
  if (full_in_days === 0) return h("b.bad", used < usable ? "At its next peak" : "Full");
  if (indexing) return h("span.muted", "Reading the history…");
  if (growth_per_day === undefined) return h("span.muted", "Needs 3 hours of history");
  if (full_in_days === undefined)
    return ["Not within 10 years", earliest_days && h("small", `${days(earliest_days)} days at fast growth`)];
  const range = `${days(earliest_days)} ${latest_days ? `to ${days(latest_days)}` : "or more"}`;
  return [
    h(running_out ? "b.warn" : "b", time(Date.now() + full_in_days * 24 * HOUR_MS).slice(0, 10)),
    h("small", `in ${days(full_in_days)} days (${range})`),
  ];
}

// Bars above and below zero, with a label under every `step`th.
function chart(title, values, label, step) {
  const [low, high] = [Math.min(0, ...values), Math.max(0, ...values)];
  const width = 310 / values.length;
  const [x, y] = [(at) => 48 + at * width, (value) => 110 - (100 * (value - low)) / (high - low || 1)];
  const said = values.map((value, at) => `${label(at)}: ${count(value)}`);
  const bars = values.map((value, at) => [
    h(
      "rect",
      {
        x: x(at),
        y: y(Math.max(value, 0)),
        width: width > 8 ? width - 2 : width + 0.5,
        height: Math.abs(y(value) - y(0)),
      },
      h("title", said[at]),
    ),
    at % step === 0 && h("text", { x: x(at), y: 126 }, label(at)),
  ]);
  const scale = [low, high].map((value) => h("text", { x: 42, y: y(value) + 4, "text-anchor": "end" }, count(value)));
  const image = {
    viewBox: "0 0 360 130",
    role: "img",
    "aria-label": said.filter((_, at) => said.length <= 24 || at % step === 0).join(", "),
  };
  return h(
    "figure",
    h("figcaption", title),
    h("svg", image, bars, scale, h("line", { x1: 48, x2: 358, y1: y(0), y2: y(0) })),
  );
}

function charts({ growth_by_hour, growth_by_weekday }) {
  return h(
    "div.columns",
    chart("Mean growth by hour", growth_by_hour, (at) => `${at}h`, 6),
    chart("Mean growth by weekday", growth_by_weekday, (at) => WEEKDAYS[at], 1),
  );
}

function figures(one, indexing) {
  const growth = one.growth_per_day !== undefined && `${count(one.growth_per_day)} addresses per day`;
  return [
    facts({ Range: part(one), Used: bar(one), Growth: growth, "Runs out": runsOut(one, indexing) }),
    one.observed_hours > 0 && [projection(one), charts(one)],
  ];
}

export function forecast(vswitch, isIpv6) {
  let supposed = {};
  const shown = live(async () => {
    const utc_offset_hours = Math.trunc(-new Date().getTimezoneOffset() / 60);
    const { forecasts, indexing } = await read("Usage/ListForecasts", { vswitch, utc_offset_hours, ...supposed });
    const own = forecasts.filter(({ cidr }) => cidr.includes(":") === isIpv6);
    const warning = Object.keys(supposed).length > 0 && h("p.warn", "These are what-if figures.");
    return [warning, own.map((one) => figures(one, indexing))];
  });
  const fields = [
    field("More addresses in use", "add_addresses", { type: "number" }),
    field("Growth per day", "growth_per_day", { type: "number", step: "any" }),
    !isIpv6 && field("Prefix length", "ipv4_prefix_length", { type: "number", min: 8, max: 32 }),
  ];
  const suppose = (said) => {
    supposed = Object.fromEntries(Object.entries(said).filter(([, value]) => value));
    return shown.refresh();
  };
  return section("Forecast", shown, form(fields, "What if?", suppose));
}
