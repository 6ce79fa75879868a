// What a user does in a browser, and the checks that every page must pass. The long run saves screenshots in the folder.
import assert from "node:assert/strict";
import { fileURLToPath } from "node:url";
import axe from "axe-core";
import { launch } from "./chromium.js";

// Takes the scripts and styles from the working copy instead of the server, so that a change needs no build.
function serveSources(page) {
  const sourceOf = (url) => new URL(`../../../../../services/console/web${new URL(url).pathname}`, import.meta.url);
  return page.context().route(/\.(js|css)$/, (route) => {
    route.fulfill({ path: fileURLToPath(sourceOf(route.request().url())) });
  });
}

export async function open(folder) {
  const { browser, page } = await launch();
  const faults = [];
  page.on("pageerror", (error) => faults.push(error.stack));
  // The texts of the confirmations so far. The user accepts them all.
  const questions = [];
  page.on("dialog", (dialog) => {
    if (dialog.type() === "confirm") questions.push(dialog.message());
    else faults.push("markup ran");
    dialog.accept();
  });
  const origins = new Set();
  page.on("request", (request) => {
    const { origin } = new URL(request.url());
    if (request.isNavigationRequest()) origins.add(origin);
    else if (!origins.has(origin)) faults.push(request.url());
  });
  if (process.env.BERTH_CONSOLE_SOURCES) await serveSources(page);
  await page.addInitScript(axe.source);

  const see = (text) => page.getByText(text).first().waitFor();
  const press = (role, name) => page.getByRole(role, { name, exact: true }).first().press("Enter");
  const type = (label, text) => page.getByLabel(label, { exact: true }).fill(text);
  const title = (name) => page.getByRole("heading", { level: 1, name }).waitFor();

  async function findings(runOnly) {
    const { violations } = await page.evaluate((options) => axe.run(options), {
      runOnly,
      resultTypes: ["violations"],
      preload: false,
    });
    return violations.map(({ id, nodes }) => `${id}: ${nodes[0].html}`);
  }

  async function audit(name, fullPage = false) {
    await page.locator("[aria-busy]").first().waitFor({ state: "detached" });
    assert.equal(await page.locator("main img").count(), 0);
    for (const [colorScheme, rules] of [["dark", ["color-contrast"]], ["light"]]) {
      await page.emulateMedia({ colorScheme });
      faults.push(...(await findings(rules)).map((finding) => `${name}, ${colorScheme}: ${finding}`));
      if (process.env.BERTH_LONG) await page.screenshot({ path: `${folder}/${name}-${colorScheme}.png`, fullPage });
    }
  }

  async function run(steps) {
    try {
      for (const step of steps) await step();
      assert.deepEqual(faults, []);
    } catch (error) {
      console.error(faults, await page.locator("body").innerText());
      throw error;
    } finally {
      await browser.close();
    }
  }

  return { page, see, press, type, title, findings, audit, questions, run };
}
