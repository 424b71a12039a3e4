// Finds the workloads that lack pods. The list of pods cannot show these.

import { ApiError, tryJson } from "./api.js";
import { count, joined } from "./format.js";

/** The lists of workloads. A Deployment stands for its ReplicaSets. */
const WORKLOAD_PATHS = [
  "apis/apps/v1/deployments",
  "apis/apps/v1/statefulsets",
  "apis/apps/v1/daemonsets",
  "apis/apps/v1/replicasets?labelSelector=!pod-template-hash",
  "apis/batch/v1/jobs",
  "api/v1/replicationcontrollers",
];

/** The conditions with which a Job starts no further pods. */
const JOB_ENDINGS = ["Complete", "Failed", "FailureTarget", "SuccessCriteriaMet"];

/** Returns the workloads that the user may list. */
export async function loadWorkloads() {
  /** @type {({items: Workload[]} | ApiError)[]} */
  const lists = await Promise.all(WORKLOAD_PATHS.map((path) => tryJson(path)));
  return lists.flatMap((found) => (found instanceof ApiError ? [] : found.items));
}

/** @type {(workload: Workload, types: string[]) => Condition | undefined} */
const trueCondition = (workload, types) =>
  workload.status?.conditions?.find(({ type, status }) => status === "True" && types.includes(type));

/**
 * Returns the number of pods that a workload has, and the number that it should have.
 * @type {(workload: Workload) => [number, number]}
 */
function podCounts(workload) {
  const { kind, spec, status = {} } = workload;
  if (kind === "DaemonSet") return [status.currentNumberScheduled ?? 0, status.desiredNumberScheduled ?? 0];
  if (kind !== "Job") return [status.replicas ?? 0, spec.replicas ?? 1];
  if (spec.suspend || trueCondition(workload, JOB_ENDINGS)) return [0, 0];

  // A Job without `completions` starts no pod after the first success.
  const succeeded = (status.succeeded ?? 0) + (status.uncountedTerminatedPods?.succeeded?.length ?? 0);
  const remaining = (spec.completions ?? (succeeded > 0 ? 0 : Infinity)) - succeeded;
  return [status.active ?? 0, Math.min(spec.parallelism ?? 1, remaining)];
}

/** @type {(workloads: Workload[], events: ApiEvent[]) => Problem[]} */
export function workloadProblems(workloads, events) {
  return workloads.flatMap((workload) => {
    const { namespace, name, uid, deletionTimestamp } = workload.metadata;
    const [existing, wanted] = podCounts(workload);
    // A rollout that cannot create its new pod still has all the old ones.
    const failure = trueCondition(workload, ["ReplicaFailure"]);
    if (deletionTimestamp || (existing >= wanted && !failure)) return [];

    const cause = failure ?? events.findLast((event) => event.reason === "FailedCreate" && event.involvedObject.uid === uid);
    const problem = joined(`${workload.kind} ${namespace}/${name}: ${existing} of ${count(wanted, "pod")}`, cause?.message);
    return [{ tone: cause ? "bad" : "warn", problem }];
  });
}
