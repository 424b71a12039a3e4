// Opens the status page of an emulated board in Chromium. tests/tests/boards/unattended.rs prepares the board.
//
// Usage: node board_page.js PLAYWRIGHT_DIR CHROMIUM KUBECONFIG ORIGIN SCREENSHOT_DIR RUNNING_VERSION BROKEN_VERSION

import assert from "node:assert/strict";
import { createRequire } from "node:module";

const [playwright, executablePath, kubeconfig, origin, screenshots, running, broken] = process.argv.slice(2);
const { chromium } = createRequire(import.meta.url)(playwright);

const TIMEOUT = 180_000;
const PHONE = { viewport: { width: 375, height: 740 }, deviceScaleFactor: 2, isMobile: true, hasTouch: true };

/** Waits until an element is visible and contains each of the texts. */
async function expectText(page, selector, ...texts) {
  const found = texts.reduce((locator, hasText) => locator.filter({ hasText }), page.locator(selector));
  await found.first().waitFor().catch(async (error) => {
    assert.fail(`${error.message}\nThe page shows:\n${await page.locator("body").innerText()}`);
  });
}

const args = ["--disable-gpu", "--disable-quic", "--no-proxy-server"];
const browser = await chromium.launch({ executablePath, args, timeout: TIMEOUT });
try {
  // The board's certificate is self-signed.
  const page = await browser.newPage({ ignoreHTTPSErrors: true, locale: "en-GB", timezoneId: "UTC", ...PHONE });
  page.setDefaultTimeout(TIMEOUT);
  await page.goto(`${origin}/ui/`);
  await expectText(page, "#sign-in", "Sign in");
  await page.setInputFiles("#kubeconfig", kubeconfig);
  await expectText(page, "#facts .card", "System update", running, "Rolled back", broken);
  await expectText(page, "#facts .card", "Time", "NTP");
  await expectText(page, "#facts .card", "Network", "eth0", new URL(origin).hostname);
  await page.screenshot({ path: `${screenshots}/board-overview.png`, fullPage: true });

  await page.click("#pods a:has-text('meter')");
  await page.selectOption("#run", "previous");
  await expectText(page, "#log", "error: no response from the meter");
  await expectText(page, "#history li", "code 3");
  await page.screenshot({ path: `${screenshots}/board-crash.png`, fullPage: true });
  console.log("done");
} finally {
  await browser.close();
}
