// Uses the status page of a running agent, which tests/system/tests/browser/mod.rs starts.
//
// The kubeconfig has the role `view`. The script creates its pods through `settings.plainUrl`, which needs no token.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";

import { DESKTOP, PHONE, expectText, openPage, origin, screenshot, settings, token, until, withBrowser } from "./session.js";

const MARKUP = `<img src=x onerror=alert(1)></div><script>alert(2)</script>&amp;`;

async function api(method, path, body) {
  const options = body ? { headers: { "Content-Type": "application/json" }, body: JSON.stringify(body) } : {};
  const response = await fetch(`${settings.plainUrl}${path}`, { method, ...options });
  const text = await response.text();
  assert(response.ok, `${method} ${path}: ${text}`);
  return JSON.parse(text);
}

function createPod(name, script, fields = {}, initContainers = []) {
  const container = { name: "app", image: "busybox", command: ["sh", "-c", script], ...fields };
  const spec = { terminationGracePeriodSeconds: 0, containers: [container], initContainers };
  return api("POST", "/api/v1/namespaces/default/pods", { apiVersion: "v1", kind: "Pod", metadata: { name }, spec });
}

async function signsInOnAPhone(page) {
  assert.equal((await page.goto(`${origin}/`)).status(), 401);
  assert.equal(page.url(), `${origin}/ui/`);
  await expectText(page, "#sign-in", "Sign in");
  assert(!(await page.content()).includes("edge-7"));
  await screenshot(page, "phone-sign-in");
  const inputs = [["two words", "No single token"], ["wrong", "rejected the token"], [`token: ${token} token: b`, "No single token"]];
  for (const [input, error] of inputs) {
    await page.fill("#token", input);
    await page.press("#token", "Enter");
    await expectText(page, "#error", error);
  }
  const buffer = Buffer.from(`\ufeff${readFileSync(settings.kubeconfig)}`, "utf16le");
  await page.setInputFiles("#kubeconfig", { name: "kubeconfig", mimeType: "text/plain", buffer });
  await expectText(page, "#node-name", "edge-7");
  await page.reload();
  await expectText(page, "#footer", "technician");
  assert.deepEqual(await page.context().cookies(), []);
}

async function showsTheNode(page) {
  await expectText(page, "#facts .card", "Node health", "Healthy", "free of");
  await expectText(page, "#facts .card", "Network", "Address");
  await expectText(page, "#facts .card", "Time", "Node clock", "Source");
  await expectText(page, "#facts .card", "System update", "Not managed");
  await expectText(page, "#facts .card", "Cluster", "Standalone");
  await expectText(page, "#facts .card", "Peripherals", "1 unavailable", "claimed by default/tank-level");
  await expectText(page, "#pods a", "gateway", "Running", "1/1 ready", "0 restarts", "CPU");
  await expectText(page, "#pods a", "flow-meter", /[1-9]\d* restart/);
  await expectText(page, "#summary", "adc.husk.dev/pressure", "default/flow-meter");
  await expectText(page, "#warnings", "BackOff");
  await until("both charts", async () => (await page.locator("#usage .chart path").count()) === 2);
}

async function followsALog(page) {
  await page.click("#pods a:has-text('gateway')");
  await expectText(page, "#containers", "ReadinessPassed", "Restarts0");
  await expectText(page, "#log", "forwarded");
  const lines = await page.locator("#log > div").count();
  await until("more lines", async () => (await page.locator("#log > div").count()) > lines);
  await page.locator("#timeline rect.ready").first().waitFor();
  await page.locator("#pod-usage .chart path").first().waitFor({ state: "attached" });
  await screenshot(page, "phone-live-log");
  await page.goBack();
}

async function showsACrash(page) {
  await page.click("#pods a:has-text('flow-meter')");
  await page.click("#containers button");
  await expectText(page, "#log-state", "End of the previous run");
  await expectText(page, "#log", "no response from the meter");
  await expectText(page, "#containers", "Error · code 3");
  await expectText(page, "#timeline .legend", "error exit", "back-off");
  await expectText(page, "#timeline circle", "exit code 3");
  await expectText(page, "#history li", "Exited", "code 3");
  assert.equal(await page.locator("#history li", { hasText: "Container started" }).count(), 1);
}

async function keepsMarkupAsText(page) {
  const script = `echo "$MARKUP"; printf '\\033[31mred\\033[0m %05000d\\n' 0; echo "$MARKUP" > /dev/termination-log; exit 1`;
  const readinessProbe = { httpGet: { path: `/${MARKUP}`, port: 9 } };
  const name = "a-long-name".repeat(12);
  await createPod(name, script, { env: [{ name: "MARKUP", value: MARKUP }], readinessProbe });
  const involvedObject = { kind: "Pod", namespace: "default", name: MARKUP };
  const event = { metadata: { name: "markup" }, involvedObject, type: "Warning", reason: MARKUP, message: MARKUP };
  await api("POST", "/api/v1/namespaces/default/events", { apiVersion: "v1", kind: "Event", ...event });
  const countInjected = () => page.locator("main :is(img, script)").count();

  await page.goto(`${origin}/ui/#/`);
  await expectText(page, "#warnings li", `Pod ${MARKUP}`);
  await page.fill("#filter", "A-LONG");
  await until("one pod", async () => (await page.locator("#pods a").allInnerTexts()).every((row) => row.includes(name)));
  await screenshot(page, "phone-markup-overview");
  assert.equal(await countInjected(), 0);
  await page.click("#pods a");
  await expectText(page, "#log", MARKUP, " red 000", "[…]");
  await expectText(page, "#containers .card", "code 1", MARKUP);
  await screenshot(page, "phone-markup");
  assert.equal(await countInjected(), 0);

  await api("DELETE", `/api/v1/namespaces/default/pods/${name}`);
  await expectText(page, "#pod-heading", "not found");
  await expectText(page, "#timeline .legend", "error exit");
}

/** The agent is not on a board, so the test adds the fields that only a board reports. */
async function showsTheStateOfABoard(page) {
  const eth0 = { name: "eth0", carrier: false };
  const wlan0 = { name: "wlan0", carrier: true, address: "192.0.2.7/24", gateway: "192.0.2.1", ssid: MARKUP, ipv6: null };
  const board = {
    network: { uplink: "wlan0", nameservers: ["192.0.2.1"], interfaces: [eth0, wlan0] },
    time: { known: false, source: "Saved", server: null, lastSync: null, error: "no response from 192.0.2.1" },
    update: { board: "virt-aarch64", version: "0.1.0", slot: "A", phase: "RolledBack", target: "0.2.0", message: "no uplink" },
    cluster: { state: "Unreachable", server: "https://192.0.2.9:6443", message: "connection refused" },
  };
  const status = await api("GET", "/ui/status");
  // An hour of samples, with a gap of five minutes.
  const ages = Array.from({ length: 360 }, (_, index) => 3590 - 10 * index).filter((age) => age < 1500 || age > 1800);
  status.usage.points = ages.map((age) => [age, 0.3 + 0.2 * Math.sin(age / 200), status.memory.capacity / (2 + age / 3600)]);
  await page.route("**/ui/status", (route) => route.fulfill({ json: { ...status, ...board } }));
  await page.goto(`${origin}/ui/#/`);
  await page.fill("#filter", "");
  await expectText(page, "#summary", "time is not known", "Rolled back · 0.2.0 · no uplink", "connection refused");
  await expectText(page, "#facts .card", "Network", "No link", MARKUP, "192.0.2.7/24");
  await expectText(page, "#usage", "60 min ago");
  assert.equal((await page.locator("#usage path").first().getAttribute("d")).match(/M/g).length, 2);
  Object.assign(board.update, { phase: "Downloading", message: undefined, bytesDone: 3 << 20, bytesTotal: 12 << 20 });
  await expectText(page, "#facts .card", "Downloading", "3 MiB of 12 MiB");
  await screenshot(page, "phone-board");
  status.node.conditions.push({ type: "StateLost", status: "True", message: "2 objects were lost" });
  await expectText(page, "#facts .card", "Node health", "Unhealthy", "StateLost: 2 objects were lost");
  await page.unroute("**/ui/status");
}

async function countsWorkloadsWithoutPods(page) {
  await api("POST", "/api/v1/namespaces", { metadata: { name: "full" } });
  await api("POST", "/api/v1/namespaces/full/resourcequotas", { metadata: { name: "none" }, spec: { hard: { pods: "0" } } });

  const containers = [{ name: "app", image: "pause" }];
  const create = (group, plural, name, spec) => api("POST", `/apis/${group}/v1/namespaces/full/${plural}`, { metadata: { name }, spec });
  const selecting = (app) => ({ selector: { matchLabels: { app } }, template: { metadata: { labels: { app } }, spec: { containers } } });
  const job = { template: { spec: { containers, restartPolicy: "Never" } } };
  await create("apps", "deployments", "idle", { ...selecting("idle"), replicas: 0 });
  await create("batch", "jobs", "idle", { ...job, suspend: true });
  await create("batch", "jobs", "web", job);
  for (const plural of ["deployments", "statefulsets", "daemonsets", "replicasets"]) await create("apps", plural, "web", selecting(plural));

  for (const kind of ["Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "Job"]) {
    await expectText(page, "#summary li", `${kind} full/web: 0 of 1 pod`, "quota");
  }
  const listed = page.locator("#summary li", { hasText: " full/" });
  assert.equal(await listed.count(), 5);

  await api("DELETE", "/api/v1/namespaces/full");
  await until("no workload is listed", async () => (await listed.count()) === 0);
}

async function showsAnOfflineGateway(page) {
  const variables = { MQTT_URL: "127.0.0.1:1", MQTT_CLIENT_ID: "edge", DATA_DIR: "/tmp" };
  const env = Object.entries(variables).map(([name, value]) => ({ name, value }));
  await createPod("bridge", "", { image: "mqtt-bridge", command: [], env }, [{ name: "sidecar", image: "pause", restartPolicy: "Always" }]);
  await expectText(page, "#pods a", "bridge", "2/2 ready");
  await expectText(page, "#summary li", "default/bridge", "check MQTT_URL");

  await api("DELETE", "/api/v1/namespaces/default/pods/bridge");
  await until("the problem is gone", async () => (await page.locator("#summary li", { hasText: "default/bridge" }).count()) === 0);
}

async function showsFailingDutiesAsText(page) {
  const duty = "<b>pump</b>=timeout";
  await createPod("duties", `echo 'husk.dev/duties: meter=ok ${duty}'; sleep 100000`);
  await expectText(page, "#pods a", "duties", "Duty failing");
  await page.click("#pods a:has-text('duties')");
  await expectText(page, "#pod-heading", `Duty failing: container app: ${duty}`);

  await page.click("#pod-heading a");
  await api("DELETE", "/api/v1/namespaces/default/pods/duties");
}

async function boundsAFloodingLog(page) {
  await createPod("flood", "seq 20000; sleep 100000");
  await page.click("#pods a:has-text('flood')");
  await expectText(page, "#log", "20000");
  assert((await page.locator("#log > div").count()) <= 1000);
  await page.selectOption("#run", "previous");
  await expectText(page, "#log-state", "previous terminated container");
}

async function recoversFromAnOutage(page) {
  await page.context().setOffline(true);
  await expectText(page, "#error", "does not respond");
  await page.context().setOffline(false);
  await page.locator("#error").waitFor({ state: "hidden" });
}

async function signsOut(page) {
  await page.click("#sign-out");
  assert(!(await page.content()).includes("edge-7"));
  await page.reload();
  await expectText(page, "#sign-in", "Sign in");
}

const counter = (message) => `n=0; while true; do n=$((n+1)); echo "${message}"; sleep 1; done`;
await createPod("gateway", counter("forwarded batch $n to the broker"), {
  readinessProbe: { exec: { command: ["true"] }, periodSeconds: 2, timeoutSeconds: 10 },
});
await createPod("tank-level", counter("reading $n stored"), { resources: { limits: { "adc.husk.dev/level": "1" } } });
await createPod("flow-meter", "echo polling the meter; sleep 2; echo error: no response from the meter; exit 3");

await withBrowser(async (browser) => {
  const phone = await openPage(browser, PHONE);
  await signsInOnAPhone(phone);
  await until("usage samples", async () => (await api("GET", "/ui/status")).usage.points.length > 0);
  await showsTheNode(phone);
  await screenshot(phone, "phone-overview");

  const desktop = await openPage(browser, DESKTOP);
  await desktop.goto(`${origin}/ui#token=${token}`);
  await showsTheNode(desktop);
  assert.equal(desktop.url(), `${origin}/ui`);
  await screenshot(desktop, "desktop-overview");
  await showsACrash(desktop);
  await desktop.emulateMedia({ colorScheme: "dark" });
  await screenshot(desktop, "desktop-crash-dark");
  await desktop.close();

  const steps = [
    followsALog, keepsMarkupAsText, showsTheStateOfABoard, countsWorkloadsWithoutPods, showsAnOfflineGateway,
    showsFailingDutiesAsText, boundsAFloodingLog, recoversFromAnOutage, signsOut,
  ];
  for (const step of steps) await step(phone);
});
