// Describes each part of the node: its health, network, time, bundles, system version, cluster and peripherals.

import { h } from "./dom.js";
import { ago, bytes, dateTime, duration, joined } from "./format.js";
import { containersOf, podKey } from "./pods.js";

/** Difference between the clocks of the node and the browser from which it is shown, in seconds. */
const MAX_CLOCK_SKEW = 60;
/** @type {Record<string, string>} */
const TIME_SOURCES = { Manual: "Set manually", RTC: "Hardware clock", Saved: "Last saved time", Host: "Operating system" };
/** @type {Record<string, [Tone, string]>} */
const UPDATE_PHASES = {
  Idle: ["neutral", "No update"],
  Committed: ["good", "Updated"],
  Trial: ["warn", "On trial"],
  RolledBack: ["bad", "Rolled back"],
  Failed: ["bad", "Failed"],
};
/** @type {Record<string, Tone>} */
const CLUSTER_TONES = { Connected: "good", Joining: "warn", Connecting: "warn", Unreachable: "bad", JoinFailed: "bad" };

/** @type {(space: Space | undefined) => Child} */
const freeSpace = (space) => space && `${bytes(space.available)} free of ${bytes(space.capacity)}`;

/** @type {(status: Status) => Section} */
function healthSection({ node, checks, storageError, unschedulable, uptimeSeconds, memory, disk }) {
  // The time has its own section.
  const conditions = (node.conditions ?? []).filter(({ type }) => ["Ready", "StateLost"].includes(type) || type.endsWith("Pressure"));
  const errors = [
    ...conditions.filter(({ type, status }) => (type === "Ready") !== (status === "True")).map((bad) => `${bad.type}: ${bad.message}`),
    ...checks.flatMap(({ name, error }) => (error ? `Check ${name} failed: ${error}` : [])),
    ...(storageError ? [storageError] : []),
  ].join(". ");
  const info = node.nodeInfo ?? {};
  return {
    title: "Node health",
    state: errors ? "Unhealthy" : "Healthy",
    tone: errors ? "bad" : "good",
    problem: errors,
    note: errors,
    facts: [
      ["Uptime", uptimeSeconds !== undefined && duration(uptimeSeconds)],
      ["Memory", freeSpace(memory)],
      ["Disk", freeSpace(disk)],
      ["Husk", info.containerRuntimeVersion?.replace("husk://", "")],
      ["Kernel", joined(info.kernelVersion, info.architecture)],
      ["Scheduling", unschedulable && "Cordoned"],
    ],
  };
}

/** @type {(status: Status) => Section} */
function networkSection({ node, network }) {
  const internal = (node.addresses ?? []).filter(({ type }) => type === "InternalIP").map(({ address }) => address);
  const isUp = network ? Boolean(network.uplink) : internal.some((address) => address !== "127.0.0.1");
  /** @type {Fact[]} */
  const interfaces = (network?.interfaces ?? []).map(({ name, carrier, address, gateway, ipv6, ssid, error }) => {
    const addresses = [address, ...(ipv6 ?? [])].filter(Boolean);
    const lines = [ssid && `Wi-Fi ${ssid}`, ...addresses, gateway && `Gateway ${gateway}`];
    const state = carrier ? addresses.length === 0 && "No address" : "No link";
    return [name, h("div", ...[state, ...lines].map((line) => line && h("div", line)), error && h("span.bad", error))];
  });
  return {
    title: "Network",
    state: isUp ? "Up" : "Down",
    tone: isUp ? "good" : "warn",
    problem: Boolean(network) && !isUp && "No network interface has a link and an address.",
    facts: [["Address", internal.join(", ")], ...interfaces, ["DNS", network?.nameservers?.join(", ")]],
  };
}

/** @type {(status: Status) => Section} */
function timeSection({ time, now }) {
  const skew = (Date.parse(now) - Date.now()) / 1000;
  const difference = `${duration(Math.abs(skew))} ${skew > 0 ? "ahead of" : "behind"} this browser`;
  const remedy = time?.source === "Host" ? "Enable NTP in the operating system." : "Provide a time server, or run “husk time set”.";
  return {
    title: "Time",
    state: time?.known ? "Known" : "Not known",
    tone: time?.known ? "good" : "warn",
    problem: time?.known === false && "The node's time is not known, so timestamps may be wrong.",
    note: time?.known === false ? [time.error, remedy].filter(Boolean).join(". ") : time?.error,
    facts: [
      ["Node clock", dateTime(now)],
      ["Difference", Math.abs(skew) > MAX_CLOCK_SKEW && h("span.warn", difference)],
      ["Source", time && joined(TIME_SOURCES[time.source] ?? time.source, time.server)],
      ["Last set", ago(time?.lastSync, now)],
    ],
  };
}

/** @type {(status: Status) => Section} */
function updateSection({ update }) {
  const title = "System update";
  if (!update) return { title, state: "Not managed", tone: "neutral", facts: [], note: "This node has no A/B system slots." };
  const { board, version, slot, phase, target, otherVersion, message, bytesDone = 0, bytesTotal } = update;
  const [tone, state] = UPDATE_PHASES[phase] ?? ["warn", phase];
  const bar = h("progress");
  bar.setAttribute("value", String(bytesDone / (bytesTotal || 1)));
  return {
    title,
    state,
    tone,
    problem: tone === "bad" && `System update: ${joined(state, target, message)}`,
    note: message,
    facts: [
      ["Running", `${version} in slot ${slot}`],
      ["Other slot", otherVersion],
      [tone === "bad" ? "Attempted" : "Update to", target !== version && target],
      ["Progress", Boolean(bytesTotal) && h("div", bar, `${bytes(bytesDone)} of ${bytes(bytesTotal ?? 0)}`)],
      ["Board", board],
    ],
  };
}

/** @type {(status: Status) => Section} */
function releaseSection({ releases = [] }) {
  const title = "Bundles";
  /** @type {Fact[]} */
  const facts = releases.map(({ name, version, state, running }) => {
    const other = running && running !== version && `${running} runs`;
    return [name, joined(`${version} ${state.toLowerCase()}`, other)];
  });

  const failed = releases.filter(({ problem }) => problem);
  const open = releases.find(({ state }) => state !== "Committed");
  const problem = failed.map((release) => release.problem).join(". ");
  if (facts.length === 0) return { title, state: "None", tone: "neutral", facts };
  if (failed.length > 0) return { title, state: failed[0].state, tone: "bad", facts, problem };
  return { title, state: open?.state ?? "Committed", tone: open ? "warn" : "good", facts };
}

/** @type {(status: Status) => Section} */
function clusterSection({ cluster }) {
  const { state = "Standalone", server, message } = cluster ?? {};
  const tone = CLUSTER_TONES[state] ?? "neutral";
  return {
    title: "Cluster",
    state: state === "JoinFailed" ? "Join failed" : state,
    tone,
    problem: tone === "bad" && `The node is not connected to its cluster: ${message}`,
    note: tone === "neutral" ? "This node is not a member of a cluster." : message,
    facts: [["API server", server]],
  };
}

/** @type {(status: Status, pods: Pod[]) => Section} */
function peripheralSection({ peripherals = [] }, pods) {
  const active = pods.filter(({ status }) => status?.phase === "Running" || status?.phase === "Pending");
  /** @type {Fact[]} */
  const facts = peripherals.map(({ name, error }) => {
    const [group, label] = name.split("/");
    const users = active.filter((pod) => containersOf(pod).some(({ resources }) => Number(resources?.limits?.[name]) > 0));
    const use = users.length > 0 ? `claimed by ${users.map(podKey).join(", ")}` : "not claimed";
    return [label, h("div", h("div", joined(group.split(".")[0].toUpperCase(), use)), error && h("span.bad", error))];
  });
  const missing = peripherals.filter(({ error }) => error).map(({ name }) => name);
  const title = "Peripherals";
  if (facts.length === 0) return { title, state: "None", tone: "neutral", facts };
  if (missing.length === 0) return { title, state: "Available", tone: "good", facts };
  return { title, state: `${missing.length} unavailable`, tone: "bad", facts, problem: `Unavailable peripherals: ${missing.join(", ")}` };
}

/** @type {(status: Status, pods: Pod[]) => Section[]} */
export const nodeSections = (status, pods) =>
  [healthSection, networkSection, timeSection, releaseSection, updateSection, clusterSection, peripheralSection]
    .map((section) => section(status, pods));
