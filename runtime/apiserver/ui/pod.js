// The view of one pod.

import { ApiError, podPath, tryJson } from "./api.js";
import { usageCharts } from "./chart.js";
import { byId, card, control, h, link, list, pill, show } from "./dom.js";
import { ago, dateTime, duration, joined } from "./format.js";
import { showLog, stopLog } from "./log.js";
import { containerState, containersOf, guestConditions, podState, statusOf } from "./pods.js";
import { drawTimeline, isFailure } from "./timeline.js";

/** Maximum number of changes in the history. */
const MAX_CHANGES = 20;
/** The events that precede every start of a container. The history omits them. */
const ROUTINE_EVENTS = ["Pulling", "Pulled", "Created"];

/** @type {(probe: Probe) => string} */
function probeTarget({ httpGet, tcpSocket, grpc, exec }) {
  if (httpGet) return `GET ${httpGet.path ?? "/"} on port ${httpGet.port}`;
  if (tcpSocket) return `TCP port ${tcpSocket.port}`;
  return grpc ? `gRPC port ${grpc.port}` : `Command “${exec?.command?.join(" ")}”`;
}

/** @type {(label: string, probe: Probe | undefined, lane: Lane | undefined) => Fact} */
function probeFact(label, probe, lane) {
  if (!probe) return [label, null];
  const last = lane?.probes.findLast(({ kind }) => kind === label.toLowerCase());
  const result = last ? h(`span.${last.success ? "good" : "bad"}`, last.success ? "Passed" : "Failed") : "No result yet";
  return [label, h("div", result, h("div.muted", `${probeTarget(probe)}, every ${probe.periodSeconds} s`))];
}

/** @type {(exit: Terminated | undefined, now: string) => Child} */
const exitFact = (exit, now) =>
  exit && h("div", joined(exit.reason, `code ${exit.exitCode}`, ago(exit.finishedAt, now)), h("div.muted", exit.message));

/**
 * Returns the latest failure of a container if its status no longer has it, as after a reboot.
 * @param {ContainerStatus | undefined} status
 * @param {Lane | undefined} lane
 * @param {Timeline | undefined} timeline
 */
function earlierFailure(status, lane, timeline) {
  if (isFailure(status?.state?.terminated) || isFailure(status?.lastState?.terminated)) return null;
  const exit = lane?.exits.findLast(isFailure);
  const time = exit && timeline?.start && dateTime(Date.parse(timeline.start) + exit.seconds * 1000);
  return exit && h("div", joined(exit.reason, `code ${exit.exitCode}`), h("div.muted", time));
}

/** @param {string} container */
function previousLogButton(container) {
  const button = h("button", "Show the previous log");
  button.setAttribute("value", container);
  return button;
}

/** @type {(pod: Pod, container: Container, timeline: Timeline | undefined, now: string) => Child} */
function containerCard(pod, container, timeline, now) {
  const lane = timeline?.containers.find(({ name }) => name === container.name);
  const status = statusOf(pod, container.name);
  const [tone, state] = containerState(status);
  const limits = Object.entries(container.resources?.limits ?? {}).map(([name, amount]) => `${name} ${amount}`);
  return card({
    title: container.name,
    state,
    tone,
    note: status?.state?.waiting?.message,
    action: status?.lastState?.terminated && previousLogButton(container.name),
    facts: [
      ["Image", container.image],
      ["Started", ago(status?.state?.running?.startedAt, now)],
      ["Restarts", String(status?.restartCount ?? 0)],
      ["Exit", exitFact(status?.state?.terminated, now)],
      ["Previous exit", exitFact(status?.lastState?.terminated, now)],
      ["Last failure", earlierFailure(status, lane, timeline)],
      probeFact("Startup", container.startupProbe, lane),
      probeFact("Liveness", container.livenessProbe, lane),
      probeFact("Readiness", container.readinessProbe, lane),
      ["Limits", limits.join(", ")],
    ],
  });
}

/**
 * Returns a key that is equal only for the repetitions of an event.
 * @param {Change} change
 */
const identity = (change) =>
  change.kind === "event" ? joined(change.container, change.what, change.detail?.replace(/ \(x\d+\)$/, "")) : change;

/** @type {(timeline: Timeline) => Child} */
function changeList({ changes, containers, start }) {
  /** @type {Change[]} */
  const exits = containers.flatMap(({ name, exits: own }) =>
    own.map(({ seconds, exitCode, reason }) => {
      const detail = joined(reason, `code ${exitCode}`);
      return { seconds, container: name, kind: "exit", what: "Exited", detail, warning: isFailure({ exitCode, reason }) };
    }),
  );
  /** @type {(change: Change) => boolean} */
  const repeatsExit = ({ what, seconds }) => what === "Failed" && exits.some((exit) => Math.abs(exit.seconds - seconds) < 1);
  const notable = changes.filter((change) =>
    change.kind === "event" ? !ROUTINE_EVENTS.includes(change.what) && !repeatsExit(change) : !["state", "condition"].includes(change.kind),
  );
  // Only the last of a repeated event is shown, so that a failing probe does not displace the exits.
  const distinct = new Map(notable.map((change) => [identity(change), change])).values();
  const recent = [...exits, ...distinct].toSorted((one, other) => one.seconds - other.seconds).slice(-MAX_CHANGES);
  const rows = recent.toReversed().map(({ seconds, container, what, detail, warning }) => {
    const title = h("span", h(warning ? "b.warn" : "b", what), container && ` ${container}`);
    const time = start ? dateTime(Date.parse(start) + seconds * 1000) : duration(seconds);
    return h("div.row", title, h("span.muted", time), detail && h("span.muted", detail));
  });
  return list(rows, "Nothing has been recorded.");
}

/**
 * Shows the log that the controls select.
 * @param {Pod} pod
 * @param {string} path
 */
function showSelectedLog(pod, path) {
  const isFirst = !byId("container").firstChild;
  const names = containersOf(pod).map(({ name }) => name);
  show("container", ...names.map((name) => new Option(name, name)));
  const failing = names.find((name) => containerState(statusOf(pod, name))[0] === "bad");
  if (isFirst && failing) control("container").value = failing;
  const [container, run] = [control("container").value, control("run").value];
  if (run === "paused") {
    stopLog();
    show("log-state", "Paused.");
    return;
  }
  const status = statusOf(pod, container);
  // A previous run stays on the screen while the container keeps restarting.
  const instance = run === "previous" ? "" : joined(String(status?.restartCount), status?.state?.running?.startedAt);
  void showLog(path, container, run === "previous", pod.metadata.uid + instance);
}

/** Clears the view, before another pod is shown. */
export function resetPod() {
  stopLog();
  for (const id of ["container", "log", "log-state"]) show(id);
  control("run").value = "live";
}

/**
 * Requests the data of the view, and returns a function that shows it. The timeline outlasts a deleted pod.
 * @param {Status} status
 * @param {string} namespace
 * @param {string} name
 */
export async function loadPod(status, namespace, name) {
  const path = podPath(namespace, name);
  /** @type {[Pod | ApiError, Timeline | ApiError]} */
  const [pod, timeline] = await Promise.all([tryJson(path), tryJson(`${path}/timeline`)]);
  return () => {
    const back = link("a", [], "‹ Node overview");
    if (timeline instanceof ApiError) {
      for (const id of ["timeline", "history"]) show(id, h("p.muted", timeline.message));
    } else {
      show("timeline", ...drawTimeline(timeline, Number(control("range").value)));
      show("history", changeList(timeline));
    }
    show("pod-usage", ...usageCharts(status.usage));
    if (pod instanceof ApiError) {
      show("pod-heading", back, h("h1", name), h("p.notice.warn", pod.message));
      show("containers");
      return;
    }
    const { podIP, message, conditions = [] } = pod.status ?? {};
    const unscheduled = conditions.find((condition) => condition.type === "PodScheduled" && condition.status === "False");
    const reason = message ?? unscheduled?.message;
    const details = joined(namespace, podIP, `created ${ago(pod.metadata.creationTimestamp, status.now)}`);
    const heading = h("div.heading", h("h1", name), pill(...podState(pod)));
    const problems = guestConditions(pod).map((it) => h("p.notice.warn", `${it.state}: ${it.message}`));
    show("pod-heading", back, heading, h("p.muted", details), reason && h("p.notice.warn", reason), ...problems);
    const recorded = timeline instanceof ApiError ? undefined : timeline;
    show("containers", ...containersOf(pod).map((container) => containerCard(pod, container, recorded, status.now)));
    showSelectedLog(pod, path);
  };
}
