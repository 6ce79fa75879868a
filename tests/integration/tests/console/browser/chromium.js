// Debian's Chromium, headless.
import { execFileSync } from "node:child_process";
import { chromium } from "playwright-core";

export async function launch() {
  const executablePath = execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim();
  const browser = await chromium.launch({ executablePath, args: ["--disable-gpu", "--disable-quic"] });
  const page = await browser.newPage({ viewport: { width: 1280, height: 900 }, timezoneId: "Europe/Berlin" });
  page.setDefaultTimeout(process.env.BERTH_PATIENCE_MS ? +process.env.BERTH_PATIENCE_MS : 120_000);
  return { browser, page };
}
