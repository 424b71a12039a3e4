// The view of the whole node.

import { ApiError, getJson, tryJson } from "./api.js";
import { usageCharts } from "./chart.js";
import { card, control, h, link, list, show } from "./dom.js";
import { ago, count, joined } from "./format.js";
import { guestConditions, podKey, podList, podState } from "./pods.js";
import { nodeSections } from "./sections.js";
import { loadWorkloads, workloadProblems } from "./workloads.js";

const MAX_WARNINGS = 8;
/** Maximum number of pods that the summary names. */
const MAX_NAMED_PODS = 3;
/** Age in milliseconds up to which a guest's warning is a problem. A lasting one is repeated within that time. */
const GUEST_WARNING_AGE = 6 * 60_000;

/** @type {(parts: Problem[], pods: Pod[]) => Child} */
function summary(parts, pods) {
  const unhealthy = ["bad", "warn"].flatMap((tone) => pods.filter((pod) => podState(pod)[0] === tone));
  const troubled = parts.filter(({ problem }) => problem);
  const total = troubled.length + unhealthy.length;
  if (total === 0) {
    const running = pods.filter((pod) => podState(pod)[0] === "good").length;
    return h("div.notice.good", h("h1", "No problems"), `The node is healthy and runs ${count(running, "pod")}.`);
  }
  const podProblems = unhealthy.slice(0, MAX_NAMED_PODS).map((pod) => {
    const { namespace, name } = pod.metadata;
    const problem = joined(podState(pod)[1], ...guestConditions(pod).map(({ message }) => message));
    return h("li", "Pod ", link("a", ["pods", namespace, name], podKey(pod)), `: ${problem}`);
  });
  const more = unhealthy.length - podProblems.length;
  const items = [...troubled.map(({ problem }) => h("li", problem)), ...podProblems, more > 0 && h("li", `and ${count(more, "other pod")}`)];
  const isBad = troubled.some(({ tone }) => tone === "bad") || unhealthy.some((pod) => podState(pod)[0] === "bad");
  return h(`div.notice.${isBad ? "bad" : "warn"}`, h("h1", count(total, "problem")), h("ul", ...items));
}

/** @type {(event: ApiEvent) => string} */
const lastSeen = (event) => event.lastTimestamp ?? event.metadata.creationTimestamp;

/**
 * Returns the current warnings of the guests. Their pods may be ready, like a gateway without its broker.
 * @type {(events: ApiEvent[], pods: Pod[], now: string) => Problem[]}
 */
function guestProblems(events, pods, now) {
  return events.flatMap((event) => {
    const isCurrent = event.reason === "ContainerWarning" && Date.parse(now) - Date.parse(lastSeen(event)) < GUEST_WARNING_AGE;
    // The events of a static pod have the UID from an annotation of its mirror pod.
    const uid = event.involvedObject.uid ?? "";
    const pod = isCurrent && pods.find(({ metadata }) => [metadata.uid, ...Object.values(metadata.annotations ?? {})].includes(uid));
    return pod ? [{ tone: "warn", problem: `Pod ${podKey(pod)}, ${ago(lastSeen(event), now)}: ${event.message}` }] : [];
  });
}

/** @type {(events: ApiEvent[], now: string) => Child} */
function warningList(events, now) {
  const recent = events.toSorted((one, other) => lastSeen(other).localeCompare(lastSeen(one))).slice(0, MAX_WARNINGS);
  const rows = recent.map((event) => {
    const { reason, message, count: times = 1, involvedObject: object } = event;
    const title = h("span", h("b.warn", reason), ` ${object.kind} ${object.name}`);
    return h("div.row", title, h("span.muted", joined(times > 1 && `${times}×`, ago(lastSeen(event), now))), h("span.muted", message));
  });
  return list(rows, "None.");
}

/**
 * Requests the data of the view, and returns a function that shows it.
 * @param {Status} status
 */
export async function loadOverview(status) {
  /** @type {[{items: Pod[]}, {items: ApiEvent[]} | ApiError, Workload[]]} */
  const [{ items: pods }, events, workloads] = await Promise.all([
    getJson("api/v1/pods"),
    tryJson("api/v1/events?fieldSelector=type%3DWarning"),
    loadWorkloads(),
  ]);
  const warnings = events instanceof ApiError ? [] : events.items;
  const problems = [...workloadProblems(workloads, warnings), ...guestProblems(warnings, pods, status.now)];
  return () => {
    const sections = nodeSections(status, pods);
    const cpu = status.node.capacity?.cpu ?? "1";
    show("summary", summary([...sections, ...problems], pods));
    show("pods", podList(pods, status, control("filter").value));
    show("usage", ...usageCharts(status.usage, parseFloat(cpu) / (cpu.endsWith("m") ? 1000 : 1), status.memory?.capacity));
    show("warnings", events instanceof ApiError ? h("p.muted", events.message) : warningList(events.items, status.now));
    show("facts", ...sections.map(card));
  };
}
