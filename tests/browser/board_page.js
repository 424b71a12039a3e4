// Uses the status page of an emulated board after an update, a rollback, a crash and a power cut, which
// tests/system/tests/boards/unattended.rs causes.

import { DESKTOP, PHONE, expectText, openPage, origin, screenshot, settings, withBrowser } from "./session.js";

await withBrowser(async (browser) => {
  const page = await openPage(browser, PHONE);
  await page.goto(`${origin}/ui/`);
  await page.setInputFiles("#kubeconfig", settings.kubeconfig);
  await expectText(page, "#facts .card", "Node health", "Healthy");
  await expectText(page, "#facts .card", "Network", "eth0", "10.0.2.15/24");
  await expectText(page, "#facts .card", "Time", "Known", "NTP · 10.0.2.2");
  await expectText(page, "#facts .card", "System update", "Rolled back", `${settings.running} in slot B`, settings.broken);
  await expectText(page, "#pods a", "meter-husk", "Running");
  await screenshot(page, "board-overview");

  await page.click("#pods a:has-text('meter-husk')");
  await expectText(page, "#containers", "Last failure", "Error · code 3");
  await expectText(page, "#history li", "Exited", "code 3");
  await expectText(page, "#timeline .legend", "error exit", "reboot");
  await expectText(page, "#timeline circle", "exit code 3");
  await page.click("#containers button");
  await expectText(page, "#log-state", "End of the previous run");
  await expectText(page, "#log", "error: no response from the meter");
  await screenshot(page, "board-crash");
  await page.setViewportSize(DESKTOP.viewport);
  await screenshot(page, "board-crash-wide");
});
