// Uses the pages whose data come from real agents. tests/cni/tests/paths/flows.rs sets up the nodes, and sends the packets.
import assert from "node:assert/strict";
import { open } from "./user.js";

const [url, folder, port] = process.argv.slice(2);
const { page, see, press, title, audit, run } = await open(folder);
const row = (text) => page.locator("tbody tr", { hasText: text });

async function flows() {
  await page.goto(`${url}#/flows?namespace=shop`);
  await row(new RegExp(`^shop/othershop/dbTCP/${port}denied`)).waitFor();
  await row(new RegExp(`^shop/webshop/dbTCP/${port}allowed`)).waitFor();
  assert.equal(await row(/^shop\/othershop\/db.*allowed/).count(), 0);
  assert.match(await page.locator(".arrow.denied title").first().textContent(), /^shop\/other → shop\/db/);
  await audit("agents-flows");
}

async function denials() {
  await press("link", "Denials");
  await row(new RegExp(`^shop/other.*shop/db.*TCP/${port}ingressdropped.*node-3`))
    .first()
    .waitFor();
  await press("link", "shop/db");
  await title("Pod shop/db");
  await see(`TCP/${port}`);
}

async function eni() {
  await page.locator('.steps a[href^="#/eni"]').press("Enter");
  await title(/^ENI eni-/);
  await page.locator(".timeline > li").first().waitFor();
}

await run([flows, denials, eni]);
