// Uses every page of the console. ../pages.rs sets up the cluster; the screenshots go to target/tmp/console.
import assert from "node:assert/strict";
import { open } from "./user.js";

const [signedIn, folder, follower, ...rest] = process.argv.slice(2);
const members = Object.fromEntries(
  rest.map((one) => one.split(",")).map(([name, http, pid]) => [name, { url: `http://${http}/`, pid: +pid }]),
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
  await type("Value (empty removes it)", "live");
  await press("button", "Set tag");
  await see("stage=live");
}

async function failover() {
  await press("link", "Cluster");
  const leader = await page.locator("tr", { hasText: "leads" }).locator("td").first().innerText();
  const [own, other] = Object.keys(members).filter((name) => name !== leader);
  await page.goto(`${members[own].url}#/history`);
  await press("button", "Show older");
  await page.locator(".timeline > li").nth(99).waitFor();
  await type("Words", "note-vswitch");
  await press("button", "Filter");
  await page.locator(".timeline > li").nth(99).waitFor({ state: "detached" });
  await press("button", "Live tail");
  process.kill(members[leader].pid, "SIGKILL");
  const [url, token] = signedIn.split("#token=");
  const headers = { authorization: `Bearer ${token}`, "content-type": "application/json" };
  const call = { method: "POST", headers, body: '{"vswitch": "pods", "set": {"after": "failover"}}' };
  // The outcome of a call that meets the election is unknown.
  for (let tries = 1; !(await fetch(`${url}api/berth.v1.Usage/SetTags`, call)).ok; tries++) assert.ok(tries < 10);
  await see("after=failover");
  await audit("history");
  await press("link", "Cluster");
  await page.locator("tr", { hasText: leader }).getByText("silent").waitFor();
  await audit("cluster");
  process.kill(members[other].pid, "SIGKILL");
  await see("reaches no leader");
  await press("link", "Subnets");
  await press("link", "pods");
  await type("Time", "500");
  await see("60 bound");
}

await run([waiting, subnets, past, zoom, things, bookkeeping, changes, failover]);
