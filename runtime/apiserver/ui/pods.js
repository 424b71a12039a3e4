// Summarizes pods, and lists them.

import { h, link, list, pill } from "./dom.js";
import { ago, bytes, count, joined, percent } from "./format.js";

/** Maximum number of pods in the list. The filter finds the others. */
const MAX_LISTED = 50;
const TONE_ORDER = ["bad", "warn", "good", "neutral"];
/** The reasons for waiting that are part of a normal start. */
const STARTING = ["ContainerCreating", "PodInitializing"];
/** The conditions about running guests, with the state that each stands for. */
const GUEST_CONDITIONS = [["husk.dev/Working", "Duty failing"], ["husk.dev/VariablesCurrent", "Variables outdated"]];

/** @type {(pod: Pod) => Container[]} */
export const containersOf = ({ spec }) => [...spec.containers, ...(spec.initContainers ?? []), ...(spec.ephemeralContainers ?? [])];

/** @type {(pod: Pod) => ContainerStatus[]} */
const statusesOf = ({ status }) => [...(status?.initContainerStatuses ?? []), ...(status?.containerStatuses ?? [])];

/** @type {(pod: Pod, name: string) => ContainerStatus | undefined} */
export const statusOf = (pod, name) =>
  [...statusesOf(pod), ...(pod.status?.ephemeralContainerStatuses ?? [])].find((status) => status.name === name);

/** @type {(pod: Pod) => string} */
export const podKey = ({ metadata }) => `${metadata.namespace}/${metadata.name}`;

/** @type {(status: ContainerStatus | undefined) => [Tone, string]} */
export function containerState(status) {
  const { running, waiting, terminated } = status?.state ?? {};
  if (running) return status?.ready ? ["good", "Running"] : ["warn", "Not ready"];
  if (terminated) return terminated.exitCode === 0 ? ["neutral", "Completed"] : ["bad", terminated.reason ?? "Error"];
  const reason = waiting?.reason ?? STARTING[0];
  return [STARTING.includes(reason) ? "warn" : "bad", reason];
}

/** @type {(pod: Pod) => {state: string, message: string}[]} */
export const guestConditions = ({ status }) =>
  GUEST_CONDITIONS.flatMap(([type, state]) => {
    const condition = status?.conditions?.find((it) => it.type === type);
    return condition ? [{ state, message: condition.message ?? "" }] : [];
  });

/** @type {(pod: Pod) => [Tone, string]} */
export function podState(pod) {
  const { phase = "Pending", reason, conditions = [] } = pod.status ?? {};
  if (phase === "Succeeded") return ["neutral", "Completed"];
  if (pod.metadata.deletionTimestamp) return ["warn", "Terminating"];
  const failure = statusesOf(pod).map(containerState).find(([tone]) => tone === "bad");
  if (phase === "Failed") return ["bad", reason ?? failure?.[1] ?? phase];
  if (failure) return failure;
  const [problem] = guestConditions(pod);
  const isReady = conditions.some(({ type, status }) => type === "Ready" && status === "True");
  if (isReady) return problem ? ["warn", problem.state] : ["good", "Running"];
  return ["warn", phase === "Running" ? "Not ready" : phase];
}

/** @type {(pod: Pod, status: Status) => Child} */
function podRow(pod, { podUsage, now }) {
  const { namespace, name } = pod.metadata;
  const statuses = statusesOf(pod);
  const restarts = statuses.reduce((sum, status) => sum + status.restartCount, 0);
  const lastExit = statuses.map((status) => status.lastState?.terminated?.finishedAt ?? "").toSorted().at(-1);
  const sidecars = pod.spec.initContainers?.filter(({ restartPolicy }) => restartPolicy === "Always") ?? [];
  const counted = [...sidecars, ...pod.spec.containers].map((container) => container.name);
  const ready = statuses.filter((status) => status.ready && counted.includes(status.name)).length;
  const usage = podUsage?.[podKey(pod)];
  const details = joined(
    namespace,
    `${ready}/${counted.length} ready`,
    count(restarts, "restart") + (restarts > 0 && lastExit ? ` (${ago(lastExit, now)})` : ""),
    usage && `CPU ${percent(usage[0])} · ${bytes(usage[1])}`.replaceAll(" ", "\u00a0"),
  );
  return link("a.row", ["pods", namespace, name], h("b", name), pill(...podState(pod)), h("span.muted", details));
}

/**
 * Returns the list of the pods whose namespace, name or state contains `filter`. Pods with problems are first.
 * @param {Pod[]} pods
 * @param {Status} status
 * @param {string} filter
 */
export function podList(pods, status, filter) {
  const wanted = filter.trim().toLowerCase();
  const matches = pods.filter((pod) => `${podKey(pod)} ${podState(pod)[1]}`.toLowerCase().includes(wanted));
  const sorted = TONE_ORDER.flatMap((tone) => matches.filter((pod) => podState(pod)[0] === tone));
  const rows = sorted.slice(0, MAX_LISTED).map((pod) => podRow(pod, status));
  if (sorted.length > MAX_LISTED) rows.push(h("span.muted", `${sorted.length - MAX_LISTED} more. Use the filter to find them.`));
  return list(rows, wanted ? "No pod matches the filter." : "The node has no pods.");
}
