// Uses the pages about announced addresses. ../outside.rs sets up the cluster.
import assert from "node:assert/strict";
import { open } from "./user.js";

const [url, folder] = process.argv.slice(2);
const { page, see, press, title, audit, run } = await open(folder);
const outside = page.locator("section", { has: page.getByRole("heading", { name: "Outside the cluster" }) });
const says = (text) => outside.getByText(text).first().waitFor();

async function pod() {
  await page.goto(`${url}#/pod?name=shop/db-0`);
  await says(/10\.0\.3\.7/);
  await says(/fd00:3::7/);
  await says(/worker-1.*BGP/);
}

async function address() {
  await page.goto(`${url}#/address?name=10.0.3.7`);
  await title("10.0.3.7");
  await says(/worker-1.*BGP/);
  assert.doesNotMatch(await outside.innerText(), /fd00:3::7/);
}

async function subnet() {
  await press("link", "pods");
  await says("hosts see the pod's own address");
}

async function sessions() {
  await press("link", "by BGP");
  await see("1 of 2 established");
  assert.match(await page.locator("tbody tr").first().innerText(), /^worker-2.*Idle.*<img src=x>/s);
  await see("192.0.2.1");
  await audit("bgp");
}

await run([pod, address, subnet, sessions]);
