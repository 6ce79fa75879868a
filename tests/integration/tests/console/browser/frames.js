// How fast the map of a /16 is: node frames.js CONSOLE_URL VSWITCH. `cargo xtask bench --only history` runs it.
import { launch } from "./chromium.js";

const [url, vswitch] = process.argv.slice(2);
const { browser, page } = await launch();
await page.goto(`${url}/#/vswitch?name=${vswitch}`, { waitUntil: "commit" });
const figures = await page.evaluate(async () => {
  const DRAG_MS = 5000;
  const frame = () => new Promise(requestAnimationFrame);
  while (!document.querySelector("canvas")) await frame();
  await frame();
  const [slider, begun] = [document.querySelector("[type=range]"), performance.now()];
  // Only screen frames that show a new map count.
  let [frames, isNew] = [0, false];
  new MutationObserver(() => (isNew = true)).observe(document.querySelector(".legend"), { childList: true });
  while (performance.now() < begun + DRAG_MS) {
    slider.value = slider.max * (1 - (performance.now() - begun) / DRAG_MS);
    slider.dispatchEvent(new Event("input"));
    await frame();
    [frames, isNew] = [frames + isNew, false];
  }
  return { painted_ms: begun, frames_per_s: (1000 * frames) / DRAG_MS };
});
console.log(JSON.stringify(figures));
await browser.close();
