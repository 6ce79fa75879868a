// Uses a subnet's page as an administrator and as an observer. ../pages.rs sets up 594 pods, one claim and one reservation.
import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { open } from "./user.js";

const [folder, admin, observer] = process.argv.slice(2);
const { page, see, press, type, title, audit, run } = await open(folder);
const visit = (query) => page.goto(`${admin.split("#")[0]}#/vswitch?name=pods&${query}`);
const part = (name) => page.locator("section", { has: page.getByRole("heading", { name, exact: true }) });
const column = (name) => part("Addresses and pods").locator(`td[data-name="${name}"]`).allInnerTexts();
const choose = (name, label) => page.locator(`select[name=${name}]`).selectOption({ label });
const buttons = (name) => page.getByRole("button", { name, exact: true }).count();

// The file's name, and its lines without the heading.
async function exported() {
  const [file] = await Promise.all([page.waitForEvent("download"), page.getByRole("button", { name: "CSV" }).click()]);
  const [heading, ...lines] = (await readFile(await file.path(), "utf8")).split("\r\n").slice(0, -1);
  assert.equal(heading, "\ufeffADDRESS,STATE,NAMESPACE,POD,NODE,CLAIM,SINCE,DETAILS");
  return [file.suggestedFilename(), lines];
}

async function list() {
  await page.addInitScript(() => {
    const { fillText } = CanvasRenderingContext2D.prototype;
    globalThis.labels = new Set();
    CanvasRenderingContext2D.prototype.fillText = function (text, ...place) {
      labels.add(text);
      fillText.call(this, text, ...place);
    };
  });
  await page.goto(admin);
  await see("Signed in as admin/eve");
  await press("link", "pods");
  await see("Rows 1 to 15 of 599.");
  await audit("subnet-list", true);
  await press("button", "Next");
  await see("Rows 16 to 30 of 599.");
  const [name, lines] = await exported();
  assert.equal(name, "pods-ipv4.csv");
  const states = {};
  for (const [, state] of lines.map((line) => line.split(","))) states[state] = (states[state] ?? 0) + 1;
  assert.deepEqual(states, { excluded: 2, bound: 594, cooling: 1, held: 1, reservation: 1 });
  const reserved = `10.8.128.0-10.8.143.255,reservation,,,,,,"'=1+1: Köln;'@SUM(A1),""x"" <img src=x onerror=alert(1)>"`;
  assert.equal(lines.at(-2), reserved);
}

async function sortAndFilter() {
  await press("button", "Address");
  assert.deepEqual((await column("Address")).slice(0, 3), ["10.8.255.255", "10.8.128.0-10.8.143.255", "10.8.64.0"]);
  await see("<img src=x onerror=alert(1)>");
  await press("button", "Pod");
  assert.deepEqual((await column("Pod")).slice(0, 4), ["db-0", "job-0-0", "job-0-1", "job-0-2"]);
  await press("button", "Pod");
  assert.equal((await column("Pod"))[0], "web-519");
  for (const [typed, expected] of [
    ["TEAM-9  worker-2", "Rows 1 to 3 of 3. The filter hides 596."],
    ["10.8.0.2", "Rows 1 to 1 of 1."],
    ["10.8.1.7/24", "Rows 1 to 15 of 256."],
    ["10.8.130.9", "Rows 1 to 1 of 1."],
    ["10.8.0.0/99", "No row matches."],
    ["shop/", "Rows 1 to 15 of 520."],
  ]) {
    await type("Filter", typed);
    await see(expected);
  }
  await choose("state", "held");
  await page.reload();
  await see("Rows 1 to 1 of 1.");
  const held = "10.8.64.0,held,shop,db-0,,default/shop/db-0,,a static address whose pod is not running";
  assert.deepEqual(await exported(), ["pods-ipv4-filtered.csv", [held]]);
}

async function freeBlocks() {
  const rows = await part("Largest free blocks").locator("tbody tr").allInnerTexts();
  assert.deepEqual(rows.slice(0, 2), [
    "10.8.144.0-10.8.255.254\t28,671\t10.8.160.0/19",
    "10.8.64.1-10.8.127.255\t16,383\t10.8.96.0/19",
  ]);
  // Together they are what the server counts as free.
  const sum = rows.reduce((sum, row) => sum + +row.split("\t")[1].replace(",", ""), 0);
  await see(`${sum.toLocaleString("en")} free`);
}

async function colours() {
  assert.ok(await page.evaluate(() => [".0.0", ".17.0", ".255.0"].every((label) => labels.has(label))));
  const picture = () => page.evaluate(() => document.querySelector("canvas").toDataURL());
  const byState = await picture();
  await choose("by", "Namespace");
  for (const text of ["519 in shop", "12 in team-0", "12 in 3 other namespaces"]) await see(text);
  assert.notEqual(await picture(), byState);
  await page.evaluate(() => scrollTo(0, 0));
  await audit("subnet-namespaces");
  await choose("by", "Node");
  await see("75 on worker-2");
  await page.locator("canvas").click({ position: { x: 90, y: 20 } });
  await see("Map of 10.8.2.0/24");
  await see("75 on worker-2");
  assert.equal(await page.getByLabel("Filter", { exact: true }).inputValue(), "10.8.2.0/24");
  await audit("subnet-nodes");
  await visit("cidr=10.8.0.0/22");
  await page.waitForFunction(() => labels.has("10.8.3.0/24"));
  await audit("subnet-blocks");
}

async function ipv6() {
  await press("link", "fd00:8::/64");
  await title("pods · fd00:8::/64");
  await see("Map of fd00:8::/112");
  await see("fd00:8:0:0:4000::/66");
  await audit("subnet-ipv6", true);
  await type("Filter", "FD00:8:0::0002");
  await see("Rows 1 to 1 of 1.");
}

async function failedPageIsReported() {
  const isLaterPage = (route) => route.request().postDataJSON().page_token;
  await page.route("**/*ListAllocations", (route) => (isLaterPage(route) ? route.abort() : route.continue()));
  await visit("cidr=10.8.0.0/16");
  await see("The list cannot be read");
  assert.ok(await page.getByRole("button", { name: "CSV" }).isDisabled());
  await page.unrouteAll();
  await see("of 599.");
}

// Runs in the page. Makes every IPv6 map name 256 parts, which is the server's limit. The page then reads all 256 maps in
// turn. `page.route` would pass each of them through Node.js, which takes minutes on a busy machine.
function scatterIpv6Addresses() {
  const fetchFromServer = fetch;
  let map;
  globalThis.fetch = async (path, options) => {
    const isIpv6Map = path.endsWith("GetAddressMap") && JSON.parse(options.body).cidr.includes(":");
    if (!isIpv6Map) return fetchFromServer(path, options);
    if (!map) {
      const response = await fetchFromServer(path, options);
      if (!response.ok) return response;
      map = await response.json();
    }
    return { ok: true, json: async () => ({ ...map, blocks: Array(256).fill("fd00:8::/112") }) };
  };
}

async function incompleteListIsReported() {
  await page.evaluate(scatterIpv6Addresses);
  await visit("cidr=fd00:8::/64");
  await see("This list is incomplete.");
  const [name, lines] = await exported();
  assert.equal(name, "pods-ipv6-incomplete.csv");
  assert.match(lines.at(-1), /Incomplete.*Above fd00:8::ffff/);
  // Leaving the page restores `fetch`.
  await page.goto("about:blank");
}

async function roles() {
  for (const [url, name, offered] of [
    [admin, "admin/eve", 1],
    [observer, "observer/bob", 0],
  ]) {
    await page.goto(url);
    await see(`Signed in as ${name}`);
    await press("link", "pods");
    await see("of 599.");
    await part("Reservations").locator("tbody").waitFor();
    assert.deepEqual(await Promise.all(["Reserve", "End", "Set tag"].map(buttons)), Array(3).fill(offered), name);
    await press("link", "API");
    await see("Admin/WhoHas");
    assert.equal(await page.getByText("Usage/Reserve").count(), offered, name);
  }
  await audit("observer");
  await page.route("**/api/session", (route) => route.fulfill({ json: { name: "node/worker-1", may_read: false } }));
  await page.reload();
  await title("No access");
  assert.equal(await page.getByRole("navigation").count(), 0);
  await audit("no-access");
}

await run([list, sortAndFilter, freeBlocks, colours, ipv6, failedPageIsReported, incompleteListIsReported, roles]);
