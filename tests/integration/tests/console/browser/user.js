// What a user does in a browser, and the checks that every page must pass. The long run saves screenshots in the folder.
import assert from "node:assert/strict";
import axe from "axe-core";
import { launch } from "./chromium.js";

export async function open(folder) {
  const { browser, page } = await launch();
  const faults = [];
  page.on("pageerror", (error) => faults.push(error.stack));
  page.on("dialog", (dialog) => (dialog.type() === "confirm" || faults.push("markup ran"), dialog.accept()));
  page.on("request", (request) => request.url().startsWith("http://127.0.0.1:") || faults.push(request.url()));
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

  return { page, see, press, type, title, findings, audit, run };
}
