// Uses the holdings' timeline. ../holdings.rs sets up the cluster.
import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { answerSteps } from "./answers.js";
import { open } from "./user.js";

const [url, folder, from, csv, json, signedIn] = process.argv.slice(2);
const user = await open(folder);
const { page, see, press, type, audit, run } = user;

async function exported(format) {
  const [file] = await Promise.all([page.waitForEvent("download"), press("button", `Export ${format}`)]);
  return readFile(await file.path(), "utf8");
}

async function timeline() {
  await page.goto(`${url}#/holdings?from=${from}`);
  await see("5 holdings");
  const box = (hasText) => page.locator(".holding", { hasText }).boundingBox();
  const [standing, ended, late] = await Promise.all(["db-0", "web-0", "web-1"].map(box));
  assert.ok(standing.x === ended.x && ended.width < standing.width && late.x > standing.x);
  await audit("holdings");
}

async function files() {
  const lines = (text) => text.trim().split(/\r?\n/).sort();
  assert.deepEqual(lines(await exported("CSV")), lines(csv));
  const unordered = ({ items, ...rest }) => ({ items: new Set(items), ...rest });
  assert.deepEqual(unordered(JSON.parse(await exported("JSON"))), unordered(JSON.parse(json)));
}

async function slips() {
  await type("Namespace", "shpo");
  await press("button", "Show");
  await see("did you mean shop?");
  await page.goto(`${url}#/history?kind=node&name=wroker-1`);
  await see("did you mean worker-1");
}

async function standing() {
  await page.goto(`${url}#/history?namespace=bank&from=${from}`);
  await press("link", "bank/db-0");
  await page.locator(".holding", { hasText: "db-0" }).waitFor();
}

await run([timeline, files, slips, standing, ...answerSteps(user, signedIn)]);
