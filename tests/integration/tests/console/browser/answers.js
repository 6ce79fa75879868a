// Checks that the pages give berthctl's answers, stay current, and change only what the user typed.
// Each function is one step. The steps run in this order, on one server whose clock the test can set.
import assert from "node:assert/strict";
import { execSync } from "node:child_process";
import { ask, berthctl } from "./ask.js";

let page, see, press, type, title, audit, questions, url;
const visit = (name, fields) => page.goto(`${url}#/${name}?${new URLSearchParams(fields)}`);
const part = (name) => page.locator("section", { has: page.getByRole("heading", { name, exact: true }) });
const settled = () => page.locator("[aria-busy]").first().waitFor({ state: "detached" });

// Waits until the timeline has exactly the events that `berthctl history` lists with these options.
async function seeEventsOf(options) {
  const expected = (await berthctl(`history ${options}`)).events.map(({ revision }) => revision).reverse();
  assert.ok(expected.length > 0, options);
  const hasRevisions = (revisions) =>
    [...document.querySelectorAll(".timeline > li")].map(({ dataset }) => dataset.revision).join() === revisions;
  await page.waitForFunction(hasRevisions, expected.join());
}

// Opens a page by way of an empty one, so that nothing of the page before can satisfy a check.
async function open(name, fields) {
  await visit("none");
  await title("No such page");
  await visit(name, fields);
}

async function everyPossibleHolder() {
  await ask("berthctl", "claim create bank/vault-0 --vswitch pods --address 10.0.3.9");
  await ask("clock", "8");
  await ask("add", "bank/vault-0");
  await ask("clock", "0");
  await ask("delete", "bank/vault-0");
  const at = Date.now();
  const { possible_holders } = await berthctl(`whohas 10.0.3.9 --at ${new Date(at).toISOString()}`);
  assert.ok(possible_holders.length > 0);
  await open("address", { name: "10.0.3.9", at });
  await part(/^At /).getByText("a server's clock jumped").waitFor();
  const shown = await page.locator('dt:text("Or possibly") + dd a').allInnerTexts();
  assert.deepEqual(
    shown,
    possible_holders.map(({ kind, claim, namespace, pod }) => (kind === "pod" ? `${namespace}/${pod}` : claim)),
  );
  await audit("address-in-doubt");
  // The field shows no milliseconds, but submitting it unchanged must keep them.
  await press("button", "Ask");
  assert.equal(new URLSearchParams(page.url().split("?")[1]).get("at"), `${at}`);
}

async function holdingsEnd() {
  const address = await ask("add", "shop/web-0");
  await ask("add", "shop/web-1");
  await open("address", { name: address });
  await see("still held");
  await ask("delete", "shop/web-0");
  await page.locator("dd", { hasText: "cooling" }).waitFor();
  await page.getByText("still held").waitFor({ state: "detached" });
  await seeEventsOf(address);

  await open("holdings");
  await type("Pod", "web-1");
  await press("button", "Show");
  await see("1 holding");
  // A hidden tab does not refresh by itself, so only the button can cause the next reading.
  await page.evaluate(() => Object.defineProperty(document, "hidden", { value: true, configurable: true }));
  await ask("delete", "shop/web-1");
  await press("button", "Show");
  await page.getByText("still held").waitFor({ state: "detached" });
  await page.evaluate(() => delete document.hidden);
}

async function historyTakesWhatBerthctlTakes() {
  await ask("berthctl", "claim create shop/db-0 --vswitch pods --address 10.0.3.70");
  await ask("add", "shop/db-0");
  const otherAddress = await ask("add", "shop/db-0", "other");
  for (const [name, fields, options] of [
    ["search", { text: otherAddress }, otherAddress],
    ["history", { words: `${otherAddress}:8080 bind` }, `${otherAddress} --words bind`],
    ["history", { name: "db-0" }, "db-0"],
    ["history", { name: "10.0.3.64/28" }, "10.0.3.64/28"],
    ["history", { kind: "claim", name: "db-0" }, "--claim db-0"],
    ["history", { kind: "claim", name: "shop/db-0" }, "--claim shop/db-0"],
    ["pod", { name: "default/shop/db-0" }, "shop/db-0 --cluster default"],
    ["pod", { name: "other/shop/db-0" }, "shop/db-0 --cluster other"],
  ]) {
    await open(name, fields);
    await seeEventsOf(options);
  }
  assert.doesNotMatch(await page.locator(".timeline").innerText(), /10\.0\.3\.70/);
}

async function mapGoesOn() {
  await open("vswitch", { name: "pods" });
  await see("2 bound");
  await type("Go to", "2099-01-01T10:00");
  await press("button", "Show");
  await see("That time is in the future");
  await ask("add", "shop/web-2");
  await see("3 bound");
  await page.getByLabel("Slider covers").selectOption("Hour");
  await page.reload();
  assert.equal(await page.getByLabel("Slider covers").inputValue(), "Hour");
}

async function reserveKeepsValues() {
  const reservations = async () => (await berthctl("reservation list")).items;
  await ask("berthctl", "vswitch create other --zone b --cidr 10.0.9.0/24");
  await ask("berthctl", "reservation set 10.0.3.200-220 --owner network --comment balancers --for 30d");
  const [before] = await reservations();
  await type("Address, range or CIDR", "10.0.9.64/28");
  await type("Owner", "storage");
  await press("button", "Reserve");
  await see("10.0.9.64/28 is not within pods");
  assert.deepEqual(await reservations(), [before]);

  await type("Address, range or CIDR", "10.0.3.200 – 220");
  await press("button", "Reserve");
  await part("Reservations").getByRole("cell", { name: "storage" }).waitFor();
  assert.match(questions.at(-1), /already reserved.*network → storage.*balancers \(unchanged\)/s);
  assert.deepEqual(await reservations(), [{ ...before, owner: "storage" }]);
  await page.waitForFunction(() => document.querySelector("[name=owner]").value === "");
}

// A row is added above the focused one. Its button must keep the focus, and still act on its own row.
async function focusFollowsItsRow() {
  const row = part("Reservations").locator("tr", { hasText: "10.0.3.200" });
  await row.getByRole("button").focus();
  const top = async () => Math.round((await part("Reservations").boundingBox()).y);
  await settled();
  await ask("berthctl", "reservation set 10.0.3.190 --owner printers");
  await part("Reservations").getByText("printers").waitFor();
  assert.ok((await top()) < 900 && (await page.evaluate(() => scrollY)) > 0, "the page stays scrolled");
  await audit("reservations");
  await page.keyboard.press("Enter");
  await row.waitFor({ state: "detached" });
  assert.match(questions.at(-1), /End the reservation of 10\.0\.3\.200-/);
}

async function bannerNamesOldData() {
  const banner = page.locator("#banner");
  await open("history", { name: "10.0.3.70" });
  await settled();
  await press("button", "Pause");
  await banner.getByText(/out of date.*paused/).waitFor();
  await press("button", "Pause");
  await page.locator("#banner:empty").waitFor({ state: "attached" });
}

async function curlLinesWork() {
  const curl = (line) => execSync(`${line} --max-time 100 -w '%{http_code}'`, { encoding: "utf8" });
  const method = (name) => page.locator("details", { has: page.locator("summary", { hasText: name }) });
  await ask("berthctl", "quota set shop --addresses 100");
  await ask("berthctl", "claim template set shop/api --workload Deployment/api --slots 1 --vswitch pods");
  await ask("berthctl", "policy set db --pod-labels app=db --namespace shop --vswitch pods");
  await press("link", "API");
  await method("Usage/SetTags").locator("summary").press("Enter");
  await type("vswitch", "pods");
  await type("set", `{"team": "o'brien"}`);
  await audit("api-curl");
  const change = await method("Usage/SetTags").locator("pre").innerText();
  assert.match(curl(change.replace(/-H 'Authorization[^']*'/, "")), /Authorization: Bearer TOKEN.*401$/s);
  assert.match(curl(change), /"team":"o'brien".*200$/s);

  const all = page.locator("section > details");
  await all.evaluateAll((methods) => methods.map((details) => details.setAttribute("open", "")));
  await page
    .locator("pre")
    .nth((await all.count()) - 1)
    .waitFor();
  const reads = await method(/^GET (?!.*Watch)/)
    .locator("pre")
    .allTextContents();
  assert.ok(reads.length > 40);
  // This cluster has no node pool to name, and no operator. Nothing else may be refused.
  const isAsExpected = (said) => said.endsWith("200") || /node pool is empty|berth-operator is running/.test(said);
  assert.deepEqual(
    reads.map(curl).filter((said) => !isAsExpected(said)),
    [],
  );

  const { security, components } = await (await fetch(`${url}openapi.json`)).json();
  assert.equal(components.securitySchemes[Object.keys(security[0])].scheme, "bearer");
}

// `signedIn` is the address that `berthctl console` has printed.
export function answerSteps(user, signedIn) {
  ({ page, see, press, type, title, audit, questions } = user);
  url = signedIn.split("#")[0];
  const signIn = () => page.goto(signedIn).then(() => see("may make changes"));
  return [
    signIn,
    everyPossibleHolder,
    holdingsEnd,
    historyTakesWhatBerthctlTakes,
    mapGoesOn,
    reserveKeepsValues,
    focusFollowsItsRow,
    bannerNamesOldData,
    curlLinesWork,
  ];
}
