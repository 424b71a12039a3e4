// Controls Chromium for the tests in this directory. tests/support/src/chromium.rs passes the settings as JSON.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { setTimeout as sleep } from "node:timers/promises";

export const settings = JSON.parse(process.argv[2]);
const config = JSON.parse(readFileSync(settings.kubeconfig, "utf8"));
export const [origin, token] = [config.clusters[0].cluster.server, config.users[0].user.token];

const TIMEOUT = 120_000;
export const PHONE = { viewport: { width: 375, height: 740 }, deviceScaleFactor: 2, isMobile: true, hasTouch: true };
export const DESKTOP = { viewport: { width: 1200, height: 800 } };

/** Script errors, policy violations, dialogs, and requests that write or go to another origin. */
const faults = [];

export async function until(description, check) {
  for (let poll = 0; poll < TIMEOUT / 250; poll++) {
    if (await check()) return;
    await sleep(250);
  }
  assert.fail(`timed out waiting for: ${description}`);
}

export async function openPage(browser, options) {
  // The node's certificate is self-signed.
  const context = await browser.newContext({ ignoreHTTPSErrors: true, locale: "en-GB", timezoneId: "UTC", ...options });
  const page = await context.newPage();
  page.setDefaultTimeout(TIMEOUT);
  page.on("pageerror", (error) => faults.push(error.stack));
  page.on("dialog", (dialog) => faults.push(`dialog: ${dialog.message()}`) && dialog.dismiss());
  page.on("console", (message) => {
    if (message.type() === "error" && !message.text().startsWith("Failed to load resource")) faults.push(message.text());
  });
  page.on("request", (request) => {
    const isAllowed = request.method() === "GET" && request.url().startsWith(`${origin}/`);
    if (!isAllowed) faults.push(`${request.method()} ${request.url()}`);
  });
  return page;
}

/** Waits until an element is visible and contains each of the texts. */
export async function expectText(page, selector, ...texts) {
  const found = texts.reduce((locator, hasText) => locator.filter({ hasText }), page.locator(selector));
  await found.first().waitFor().catch(async (error) => {
    assert.fail(`${error.message}\nThe page shows:\n${await page.locator("body").innerText()}`);
  });
}

export async function screenshot(page, name) {
  const [content, window] = await page.evaluate(() => [document.documentElement.scrollWidth, document.documentElement.clientWidth]);
  assert(content <= window && window <= page.viewportSize().width, `${name}: ${content} pixels wide`);
  await page.screenshot({ path: `${settings.screenshots}/${name}.png`, fullPage: true });
}

/** Runs a test with a new browser, and prints `done` if it succeeds without a fault. */
export async function withBrowser(test) {
  const { chromium } = createRequire(import.meta.url)(settings.playwright);
  const args = ["--disable-gpu", "--disable-quic", "--no-proxy-server"];
  const browser = await chromium.launch({ executablePath: settings.chromium, args, timeout: TIMEOUT });
  try {
    await test(browser);
    assert.deepEqual(faults, []);
    console.log("done");
  } finally {
    if (faults.length > 0) console.error(faults);
    await browser.close();
  }
}
