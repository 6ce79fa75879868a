// Uses the flows' page, and the lists of nodes, claims and subnets. ../flows.rs sets up the cluster.
import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { largeDrawings } from "./graph.js";
import { open } from "./user.js";

const [url, folder, exportsFolder, reportAddress] = process.argv.slice(2);
const user = await open(folder);
const { page, see, press, type, audit, run } = user;
const firstCells = () => page.locator("table.sortable tbody tr > :first-child a").allInnerTexts();

async function exported() {
  const button = page.getByRole("button", { name: /^Export/ });
  const [file] = await Promise.all([page.waitForEvent("download"), button.press("Enter")]);
  await file.saveAs(`${exportsFolder}/${file.suggestedFilename()}`);
  return readFile(await file.path(), "utf8");
}

async function drawing() {
  await page.goto(url);
  await press("link", "Flows");
  await press("link", "shop");
  await see("worker-1, worker-2 gave no flows");
  await page.locator("svg .arrow.denied").waitFor({ state: "attached" });
  assert.equal(await page.locator("svg .box.own").count(), 3);
  assert.equal(await page.locator("svg .arrow.allowed").count(), 4);
  assert.match(await page.locator("svg .arrow.denied title").textContent(), /report → .*db: 7 denied, port 5432/);
  await audit("flows");
  assert.match(await exported(), /TCP,443,allowed,14,.*Incomplete/s);
  await type("Filter", reportAddress);
  await see("Rows 1 to 1 of 1.");
  assert.deepEqual(await firstCells(), ["batch/report"]);
  assert.equal(await page.locator("svg .arrow").count(), 1);
}

// Opens a list, which must fit the window. Then reverses its order, filters it down to one row, and exports that.
// The order must outlast a reload, and the filter a visit to another page.
async function useList({ link, column, filter, left }) {
  await press("link", link);
  await page.getByRole("button", { name: column, exact: true }).waitFor();
  await see(left);
  const hiddenPx = await page
    .locator(".scroll:has(table.sortable)")
    .evaluate((box) => box.scrollWidth - box.clientWidth);
  assert.equal(hiddenPx, 0, link);
  await audit(`list-${link}`);
  await exported();
  await press("button", column);
  const before = await firstCells();
  await press("button", column);
  await page.reload();
  await see("Rows 1 to");
  assert.deepEqual(await firstCells(), before.toReversed());
  await type("Filter", filter);
  await press("link", "Cluster");
  await user.title("Cluster");
  await page.goBack();
  await see("The filter hides");
  assert.equal((await firstCells()).length, 1);
  const lines = (await exported()).trim().split("\n");
  assert.equal(lines.length, 2);
  assert.ok(lines[1].includes(left), lines[1]);
}

async function lists() {
  await useList({ link: "Subnets", column: "Subnet", filter: "10.9.3.4", left: "production-eu-central-1a" });
  await useList({ link: "Claims", column: "Claim", filter: "Prometheus", left: "monitoring/prometheus" });
  await useList({ link: "Nodes", column: "Node", filter: "192.168.104.0/24", left: "192.168.104.217" });
  await see("no agent");
}

async function callers() {
  await page.goto(`${url}#/search?text=192.168.104.217`);
  await see("the address of node ip-192-168-104-217");
  await press("link", "192.168.104.217");
  await see("is a node's address");
  await audit("callers");
}

async function workload() {
  await page.goto(`${url}#/holdings?workload=shop/web`);
  await see("2 holdings");
  assert.equal(await page.locator(".lane:has(.holding)").count(), 1);
  assert.equal(await page.locator(".lane .holding").count(), 2);
  await audit("holdings-workload");
}

await run([drawing, () => largeDrawings(user, url, folder), lists, callers, workload]);
