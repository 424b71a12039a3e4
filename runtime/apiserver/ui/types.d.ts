// The parts of the API's responses that the page reads. Only the type checker uses this file.

type Tone = "good" | "warn" | "bad" | "neutral";
/** Content of an element. Strings become text nodes, and empty values are skipped. */
type Child = Node | string | false | null | undefined;
/** A label and its value. The row is omitted if the value is empty. */
type Fact = [string, Child];

/** One part of the node, such as its network. `problem` is repeated at the top of the page. */
interface Section {
  title: string; state: string; tone: Tone; facts: Fact[]; note?: Child; action?: Child; problem?: string | false;
}

type Problem = Pick<Section, "tone" | "problem">;

interface Space { available: number; capacity: number }
/** Each point is its age in seconds, the number of busy CPUs, and the memory in bytes. The oldest is first. */
interface Series { stepSeconds: number; points: [number, number, number][] }
interface Condition { type: string; status: string; message?: string }
interface NetworkInterface {
  name: string; carrier: boolean; address?: string; gateway?: string; ipv6?: string[]; ssid?: string; error?: string;
}

/** The response of `/ui/status`. */
interface Status {
  name: string;
  user: string;
  now: string;
  checks: { name: string; error?: string }[];
  node: {
    conditions?: Condition[];
    addresses?: { type: string; address: string }[];
    capacity?: Record<string, string>;
    nodeInfo?: Record<string, string>;
  };
  unschedulable: boolean;
  uptimeSeconds?: number;
  memory?: Space;
  disk?: Space;
  storageError?: string;
  network?: { uplink?: string; nameservers?: string[]; interfaces?: NetworkInterface[] };
  time?: { known: boolean; source: string; server?: string; lastSync?: string; error?: string };
  update?: {
    board: string; version: string; slot: string; phase: string;
    target?: string; otherVersion?: string; message?: string; bytesDone?: number; bytesTotal?: number;
  };
  cluster?: { state: string; server?: string; message?: string };
  releases?: { name: string; version: string; state: string; running?: string; problem?: string }[];
  peripherals?: { name: string; error?: string }[];
  usage?: Series;
  /** The busy CPUs and the memory of each pod, by `namespace/name`. */
  podUsage?: Record<string, [number, number]>;
}

interface Probe {
  periodSeconds?: number;
  httpGet?: { path?: string; port: number | string };
  tcpSocket?: { port: number | string };
  grpc?: { port: number };
  exec?: { command?: string[] };
}
interface Container {
  restartPolicy?: string;
  name: string;
  image?: string;
  resources?: { limits?: Record<string, string> };
  startupProbe?: Probe;
  livenessProbe?: Probe;
  readinessProbe?: Probe;
}
interface Terminated { exitCode: number; reason?: string; message?: string; finishedAt?: string }
interface ContainerState {
  running?: { startedAt?: string }; waiting?: { reason?: string; message?: string }; terminated?: Terminated;
}
interface ContainerStatus {
  name: string; ready: boolean; restartCount: number; state?: ContainerState; lastState?: ContainerState;
}
interface Pod {
  metadata: {
    name: string; namespace: string; uid: string; creationTimestamp?: string; deletionTimestamp?: string;
    annotations?: Record<string, string>;
  };
  spec: { containers: Container[]; initContainers?: Container[]; ephemeralContainers?: Container[] };
  status?: {
    phase?: string; reason?: string; message?: string; podIP?: string; conditions?: Condition[];
    containerStatuses?: ContainerStatus[]; initContainerStatuses?: ContainerStatus[];
    ephemeralContainerStatuses?: ContainerStatus[];
  };
}
interface Workload {
  kind: string;
  metadata: Pod["metadata"];
  spec: { replicas?: number; parallelism?: number; completions?: number; suspend?: boolean };
  status?: {
    replicas?: number; currentNumberScheduled?: number; desiredNumberScheduled?: number; active?: number; succeeded?: number;
    uncountedTerminatedPods?: { succeeded?: string[] }; conditions?: Condition[];
  };
}
interface ApiEvent {
  metadata: { creationTimestamp: string };
  involvedObject: { kind?: string; name?: string; uid?: string };
  reason?: string; message?: string; count?: number; lastTimestamp?: string;
}

interface Change { seconds: number; container?: string; kind: string; what: string; detail?: string; warning?: boolean }
interface Lane {
  name: string;
  role: string;
  probes: { seconds: number; until?: number; kind: string; success: boolean }[];
  exits: { seconds: number; exitCode: number; reason: string }[];
}
/** The response of a pod's `timeline` subresource. */
interface Timeline { start?: string; completeSince?: number; seconds: number; containers: Lane[]; changes: Change[] }
