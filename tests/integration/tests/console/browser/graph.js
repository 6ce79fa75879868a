// Measures and uses the drawings of larger namespaces, whose flows replace the server's answer.
import assert from "node:assert/strict";
import { SHOPS } from "./shop.js";

// This function runs in the page, and names each arrow, label or box that lies on another label or box.
function collisions() {
  const all = (selector) => [...document.querySelectorAll(`.graph ${selector}`)];
  const overlap = (a, b) => a.x < b.x + b.width && b.x < a.x + a.width && a.y < b.y + b.height && b.y < a.y + a.height;
  const frames = all(".frame").map((frame) => frame.getBBox());
  const hidden = all("path").filter((path) => {
    const points = Array.from({ length: path.getTotalLength() / 15 }, (_, at) => path.getPointAtLength(15 * at + 1));
    return points.some(({ x, y }) => frames.some((frame) => overlap({ x, y, width: 0, height: 0 }, frame)));
  });
  const covered = [all("text"), all(".frame")].flatMap((parts) => {
    const areas = parts.map((part) => part.getBBox());
    return parts.filter((_, at) => areas.slice(0, at).some((area) => overlap(area, areas[at])));
  });
  return [...hidden, ...covered].map((part) => part.parentNode.textContent);
}

export async function largeDrawings({ page, see, press, type }, url, folder) {
  const arrows = () => page.locator(".arrow title").allTextContents();
  for (const [size, flows] of Object.entries(SHOPS)) {
    await page.route("**/*ListFlows", (route) => route.fulfill({ json: { flows, gaps: [] } }));
    await page.goto(`${url}#/flows?namespace=shop&from=${Date.now() - 3_600_000}`);
    await see(`(${2 * size} of the rows below)`);
    assert.equal(await page.locator(".box.own").count(), +size);
    assert.deepEqual(await page.evaluate(collisions), []);
    if (process.env.BERTH_LONG) await page.screenshot({ path: `${folder}/graph${size}.png`, fullPage: true });
  }
  const first = await arrows();
  assert.deepEqual(
    first.filter((title) => /coredns|nodes/.test(title)),
    ["shop/ads → kube-system/coredns: 140 denied, port 53"],
  );
  assert.ok(first.slice(-5).every((title) => title.includes("denied")));
  assert.ok(first.includes("shop/checkout → shop/email: 140 unknown, port 8080"));

  await press("button", "shop/redis");
  assert.deepEqual(await arrows(), ["shop/cart → shop/redis: 0 allowed, 20 open, port 6379"]);
  await page.keyboard.press("Escape");
  assert.deepEqual(await arrows(), first);
  await press("button", "Draw probes and DNS");
  assert.deepEqual(await page.evaluate(collisions), []);
  await page.getByRole("button", { name: "shop/db", exact: true }).click();
  await type("Filter", "Allowed");
  await page.reload();
  await see("Rows 1 to 5 of 5.");
  assert.equal((await arrows()).length, 5);

  // The negative control: boxes that reach into the gutters cover arrows. It runs as one script, so that no refresh of the
  // page can restore the width before it is measured.
  const widen = 'document.querySelector(".own .frame").setAttribute("width", 900)';
  assert.notDeepEqual(await page.evaluate(`${widen}; (${collisions})()`), []);
  await page.unrouteAll();
}
