// Chooses the page by the address, and keeps the header up to date.
import { pause, request, session, takeToken } from "./api.js";
import { bgp } from "./bgp.js";
import { denials } from "./denials.js";
import { fill, go, h, section } from "./dom.js";
import { flows } from "./flows.js";
import { historyPage } from "./history.js";
import { holdingsPage } from "./holdings.js";
import { attention, claims, cluster, nodes, search } from "./lists.js";
import { startRefreshing } from "./live.js";
import { markShown, settings } from "./query.js";
import { reference } from "./reference.js";
import { subnet } from "./subnet.js";
import { subnets } from "./subnets.js";
import { address, claim, eni, node, pod } from "./things.js";

// Each returns its title, then its content.
const PAGES = {
  __proto__: null,
  "": subnets,
  vswitch: subnet,
  cidr: ({ name, ...query }) => subnet({ ...query, cidr: name }),
  history: historyPage,
  holdings: holdingsPage,
  api: reference,
  address,
  attention,
  bgp,
  claim,
  claims,
  cluster,
  denials,
  eni,
  flows,
  node,
  nodes,
  pod,
  search,
};
const PARTS = ["main", "#user", "footer", "#theme", "#search input"];
const [main, user, footer, theme, box] = PARTS.map((one) => document.querySelector(one));
let visits = 0;

function whoIs(name) {
  if (name === "observer/anonymous") return "Not signed in";
  return name === "local" ? "Connected without a certificate" : ["Signed in as ", h("b", name)];
}

async function signIn() {
  fill(user);
  Object.assign(session, await request("api/session"));
  const { name, may_read, may_change } = session;
  fill(user, whoIs(name), h("small", may_change ? "may make changes" : may_read ? "read-only" : "no access"));
  for (const part of [box.form, document.querySelector("header nav")]) part.hidden = !may_read;
  const advice = ["To make changes, run ", h("code", "berthctl console"), " with an administrator's certificate. "];
  fill(footer, !may_change && advice, `Times are in ${Intl.DateTimeFormat().resolvedOptions().timeZone}.`);
}

async function load(page, query) {
  try {
    if (!session.name) await signIn();
    if (!session.may_read)
      return [
        "No access",
        section("", `${session.name} may not use the console. Use an admin's or an observer's certificate.`),
      ];
    if (!PAGES[page]) return ["No such page", section("", "Choose one of the pages above.")];
    return await PAGES[page](query);
  } catch (error) {
    const visit = visits;
    if (error.passes) pause(2000).then(() => visit === visits && show());
    return [error.status === 401 ? "Sign in" : "This page cannot be shown", section("", h("p.bad", error.message))];
  }
}

async function show(event) {
  takeToken();
  const [visit, [page]] = [++visits, location.hash.slice(2).split("?")];
  const [title, ...content] = await load(page, settings());
  if (visit !== visits) return;
  document.title = `${title} · Berth`;
  fill(main, h("h1", title), content);
  markShown();
  for (const one of document.querySelectorAll("header nav a"))
    one.ariaCurrent = one.hash === `#/${page}` ? "page" : null;
  if (!event) return;
  main.focus();
  scrollTo(0, 0);
}

function applyTheme() {
  document.documentElement.style.colorScheme = localStorage.theme = theme.value;
  document.querySelector("canvas")?.dispatchEvent(new Event("theme"));
}

theme.value = localStorage.theme ?? theme.value;
theme.addEventListener("change", applyTheme);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", applyTheme);
document.querySelector("#skip").addEventListener("click", () => main.focus());
box.form.addEventListener("submit", (event) => {
  event.preventDefault();
  go("search", { text: box.value.trim() });
});
addEventListener("keydown", (event) => {
  if (event.key !== "/" || event.target.matches("input, select")) return;
  event.preventDefault();
  box.focus();
  box.select();
});
addEventListener("hashchange", show);
applyTheme();
show();
startRefreshing();
