// Uses every page of the console. ../pages.rs sets up the cluster; the screenshots go to target/tmp/console.
import assert from "node:assert/strict";
import { ask } from "./ask.js";
import { open } from "./user.js";

const [signedIn, folder, follower, ...rest] = process.argv.slice(2);
const members = Object.fromEntries(
  rest.map((one) => one.split(",")).map(([name, http]) => [name, { url: `http://${http}/` }]),
);
const MARKUP = "<img src=x onerror=alert(1)>";
const { page, see, press, type, title, findings, audit, run } = await open(folder);

async function search(text) {
  await page.locator("main").press("/");
  await page.keyboard.insertText(text);
  await page.keyboard.press("Enter");
  await title(`Search: ${text}`);
}

async function subnets() {
  await page.goto(members[follower].url);
  await see("team=<b>shop</b>");
  await see("Not signed in");
  // The table has no forecast while the server still indexes its history.
  await see(/in 1\d days/);
  assert.match(await page.locator("tbody tr").first().innerText(), /^pods.*48 %.*warning at 40 %.*in 1\d days/s);
  await audit("subnets");
  const isAtSubnet = () => page.evaluate(() => document.activeElement.matches("tbody a"));
  for (let tabs = 0; !(await isAtSubnet()); tabs++) {
    assert.ok(tabs < 30, "Tab reaches the first subnet");
    await page.keyboard.press("Tab");
  }
  // Negative control: axe finds a button without a name.
  await page.evaluate(() => void document.querySelector("main").append(document.createElement("button")));
  assert.equal((await findings(["button-name"])).length, 1);
}

async function past() {
  await press("link", "pods");
  await see("12 cooling");
  assert.equal(await page.getByRole("button", { name: "Reserve" }).count(), 0);
  await page.getByRole("img", { name: /addresses in use, capacity 253, full on/ }).waitFor();
  await audit("subnet");
  await type("Prefix length", "23");
  await press("button", "What if?");
  await see("of 509");
  await audit("forecast");
  await type("Go to", "2020-01-01T10:00");
  await press("button", "Show");
  await see("retained history, which begins at");
  const picture = () => page.evaluate(() => document.querySelector("canvas").toDataURL());
  const now = await picture();
  await type("Time", "500");
  await see("60 bound");
  assert.notEqual(await picture(), now);
  for (const key of Array(3).fill("ArrowRight")) await page.locator("canvas").press(key);
  await see(/10.0.3.3: bound to shop\/web-0-\d+ on worker-1/);
  await page.keyboard.press("Enter");
  await title("10.0.3.3");
  await page.locator("dd", { hasText: "shop/web-0-" }).waitFor();
  await audit("address");
}

async function zoom() {
  await search("10.8.0.0/16");
  await press("link", "10.8.0.0/16");
  await see(MARKUP);
  await type("Time", "900");
  await see("360 bound");
  await press("button", "Replay");
  await see("4,096 reservation");
  await audit("large");
  await page.locator("canvas").click({ position: { x: 50, y: 10 } });
  await see("Map of 10.8.1.0/24");
  await press("button", "Zoom out to 10.8.0.0/16");
  await see("Map of 10.8.0.0/16");
  await search("FD00:8:0::0002");
  await press("link", "fd00:8::2");
  await press("link", "batch");
  await see("Map of fd00:8::/120");
}

async function things() {
  await search("FIREWALL");
  await see(MARKUP);
  await audit("search");
  for (const [name, link, text] of [
    ["claim", "default/shop/db-0", "Release policy"],
    ["pod", "db-0", "How it gets its address"],
    ["nodes", "Nodes", "worker-3"],
    ["node", "worker-2", "register-node"],
    ["attention", "Attention", "SubnetNearlyFull"],
    ["claims", "Claims", "All claims"],
    ["api", "API", "openapi.json"],
  ]) {
    await press("link", link);
    await see(text);
    await audit(name);
  }
  await page.locator("summary", { hasText: "Admin/WhoHas" }).press("Enter");
  await see("since_wall_ms");
  await page.goto(`${members[follower].url}#/address?name=10.0.3.200`);
  await see("orders database");
  await audit("described-address");
  await page.goto(`${members[follower].url}#/claim?name=default/shop/db-0`);
  await see("not automatic, because vSwitch pods has fencing manual");
  await page.goto(`${members[follower].url}#/eni?name=eni-1`);
  await see("No event matches.");
  await audit("eni");
  await press("link", "Attention");
  await see("default/shop/cache-0");
}

async function bookkeeping() {
  await page.goto(`${members[follower].url}#/history`);
  await type("Namespace", "shop");
  await type("Words", "cache-0");
  await press("button", "Filter");
  // The unfiltered page shows "create-claim" too, but only the filtered page has this attribute.
  await page.locator('input[name=words][value="cache-0"]').waitFor();
  await see("create-claim");
  assert.doesNotMatch(await page.locator(".timeline").innerText(), /tombstone|batch/);
  await press("button", "Show bookkeeping");
  await see("tombstone");
  await audit("bookkeeping");
}

async function waiting() {
  await page.goto(`${members[follower].url}#/pod?name=shop/db-0`);
  await see("Waits: Hand-over");
  await page.locator("section", { hasText: "Refusals" }).getByText("WaitingForProof").waitFor();
}

async function changes() {
  await page.goto(signedIn.split("#")[0]);
  await title("Sign in");
  await page.goto(signedIn);
  await see("Connected without a certificate");
  await press("link", "pods");
  await type("Address, range or CIDR", "10.0.3.200");
  await type("Owner", MARKUP);
  await press("button", "Reserve");
  await see("10.0.3.200 (bound)");
  await type("Address, range or CIDR", "10.0.3.224/28");
  await press("button", "Reserve");
  await see("16 reservation");
  await audit("signed-in");
  await press("button", "End");
  await see("Nothing is reserved.");
  await type("Key", "stage");
  await type("Value", "live");
  await press("button", "Set tag");
  await see("stage=live");
  const tag = page.locator("tr", { hasText: "stage=live" });
  await tag.getByRole("button", { name: "Remove" }).press("Enter");
  await tag.waitFor({ state: "detached" });
}

async function liveHistory() {
  await page.goto(`${members[follower].url}#/history`);
  // A busy server ends a page early, so the number of pages varies.
  const events = page.locator(".timeline > li");
  await events.first().waitFor();
  for (let shown = await events.count(); shown < 100; shown = await events.count()) {
    await press("button", "Show older");
    await events.nth(shown).waitFor();
  }
  await type("Words", "note-vswitch");
  await press("button", "Filter");
  await page.locator(".timeline > li").nth(99).waitFor({ state: "detached" });
  await page.locator(".timeline a").first().focus();
  await ask("berthctl", "vswitch tag pods seen=live");
  await see("seen=live");
  assert.ok(await page.evaluate(() => document.activeElement.matches(".timeline > li:nth-child(2) a")));
  await audit("history");
}

const leaderRow = page.locator("tr", { hasText: "leads" });
const leaderName = () => leaderRow.locator("td").first().innerText();
let oldLeader;

async function failover() {
  await page.goto(`${signedIn.split("#")[0]}#/cluster`);
  oldLeader = await leaderName();
  const survivor = Object.keys(members).find((name) => name !== oldLeader);
  await page.setViewportSize({ width: 1280, height: 300 });
  await page.goto(`${members[survivor].url}#/cluster`);
  await leaderRow.waitFor();
  await page.locator("main").press("Tab");
  await page.evaluate(() => scrollTo(0, 100));
  const view = () => page.evaluate(() => [document.querySelector(".scroll:focus-visible") !== null, scrollY]);
  assert.deepEqual(await view(), [true, 100]);
  await ask("kill", oldLeader);
  await leaderRow.filter({ hasNotText: oldLeader }).waitFor();
  await page.locator("tr", { hasText: oldLeader }).getByText("silent").waitFor();
  assert.deepEqual(await view(), [true, 100]);
  await page.setViewportSize({ width: 1280, height: 900 });
  await audit("cluster");
}

// `berthctl console` last spoke to the old leader, which now answers again but is cut off from the others.
async function cutOffServer() {
  const status = (name) => fetch(`${members[name].url}api/berth.v1.Admin/ClusterStatus`).catch(() => ({}));
  const survivor = Object.keys(members).find((name) => name !== oldLeader);
  const { peer_endpoint } = (await (await status(survivor)).json()).members.find(({ name }) => name === oldLeader);
  await ask("restart-cut-off", oldLeader, peer_endpoint);
  await ask("berthctl", "vswitch tag pods after=failover");
  while (!(await status(oldLeader)).ok) await page.waitForTimeout(100);
  await page.goto(signedIn);
  await see("after=failover");
  await page.locator("#banner:empty").waitFor({ state: "attached" });
  // The control: the cut-off server's own console lacks the change, and says why.
  await page.goto(members[oldLeader].url);
  await see("reaches no leader");
  await see("seen=live");
  assert.equal(await page.getByText("after=failover").count(), 0);
}

async function withoutLeader() {
  await press("link", "pods");
  await type("Time", "500");
  await see("60 bound");
  await page.evaluate(() => scrollTo(0, 1000));
  const { y, height } = await page.getByText("reaches no leader").boundingBox();
  assert.ok(y >= 0 && y + height <= 900, "the banner is in view");
  await audit("no-leader");
  await ask("kill", oldLeader);
  await page.locator("#banner", { hasText: /out of date: it shows data from .* does not answer/ }).waitFor();
  // Without a quorum, `berthctl console` shows what the last server has stored.
  const other = Object.keys(members).find((name) => name !== oldLeader);
  await ask("kill", other);
  await page.goto(signedIn);
  await see("reaches no leader");
  await see("after=failover");
}

await run([
  ...[waiting, subnets, past, zoom, things, bookkeeping, changes, liveHistory],
  ...[failover, cutOffServer, withoutLeader],
]);
