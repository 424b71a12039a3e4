//! The text of `docs/reference/reasons.md`.

/// One table of the page.
pub(super) struct Section {
    pub(super) heading: &'static str,
    /// The title of the second column.
    pub(super) column: &'static str,
    /// Reasons, separated by spaces, with their meaning and then the remedy, if the user has to act.
    pub(super) rows: &'static [(&'static str, &'static str)],
}

pub(super) const INTRODUCTION: &str = r#"# Event and status reasons

<!-- Generated from xtask/tests/reasons/table.rs. -->

```text
$ kubectl events --types Warning
LAST SEEN   TYPE      REASON        OBJECT      MESSAGE
4s          Warning   FailedMount   Pod/meter   MountVolume.SetUp failed for volume "map" : configmap "map" not found
4s          Warning   IgnoredKey    Pod/meter   metadata.annotations[husk.dev/trail] is unknown to Husk; did you mean husk.dev/trial?
```

These tables list every reason that Husk writes in events, conditions and the states of pods and containers. The message beside a
reason has the exact cause. For symptoms without a reason, see [Troubleshooting](../guide/troubleshooting.md).
"#;

const REMEDY: &str = "Meaning and remedy";

#[rustfmt::skip]
pub(super) const SECTIONS: &[Section] = &[
    Section { heading: "Starting a pod", column: REMEDY, rows: &[
        ("IgnoredKey", "A [`husk.dev/` key](annotations.md) is unknown or misplaced. Correct it."),
        ("FailedValidation", "A static pod's file is invalid. Correct it."),
        ("FailedApply",
         "An [object from a file](../guide/agent.md#other-objects-in-files) or a bundle cannot be applied. Correct \
          it."),
        ("FailedScheduling Unschedulable OutOf…",
         "The pod's constraints or requests do not fit (`Insufficient …`), its claim is missing or unbound, or a \
          peripheral is [held or unavailable](../guide/peripherals.md#claiming-a-peripheral). Change the pod, or \
          provide the resource."),
        ("UnknownRuntimeHandler", "The RuntimeClass has an unknown handler, which is ignored. Use `wasmtime`."),
        ("FailedCreatePodSandBox",
         "The pod's sandbox cannot be set up, and the agent retries. If another process has the `hostPort`, free it. \
          If the agent lacks file descriptors, raise `LimitNOFILE=` in its unit."),
        ("FailedMount CreateContainerConfigError",
         "A ConfigMap, Secret, key or host path is missing, a volume's disk does not respond, or an annotation or the \
          security context is invalid. The pod continues when that is corrected."),
        ("ErrImagePull ImagePullBackOff",
         "The image cannot be fetched, or has no WebAssembly. [Short names are not \
          pulled](../guide/images.md#registries). With `kubectl`, an image path must be absolute."),
        ("SignatureValidationFailed",
         "The image has no signature of a key that the node still trusts. [Sign it](../guide/images.md#signatures)."),
        ("ModuleNotApplied", "The image's file runs, and differs from the module that was applied. Run `husk apply`."),
        ("Compiling", "The container starts when its image is compiled."),
        ("CreateContainerError",
         "The module needs an [unsupported feature or import](guest-runtime.md#requirements), compilation or the \
          arguments exceed a [limit](limits.md), the [compiler](../guide/images.md#compiled-code) or the \
          [node](limits.md#shortages) lacks resources, or a [peripheral is \
          blocked](../guide/peripherals.md#availability). If a microcontroller cannot load the code, sign it with the \
          `husk` of the firmware's version."),
        ("FailedCheckpoint",
         "The container must not run twice, and its start cannot be recorded. [Free disk \
          space](../guide/recovery.md#a-full-or-read-only-disk)."),
        ("CommandNotFound",
         "`command` names a Linux program that the image lacks, so the entry module runs. For scripts, use `busybox`."),
    ]},
    Section { heading: "Running containers", column: REMEDY, rows: &[
        ("OOMKilled OOMKilling",
         "The container was killed for its memory use. [Raise `limits.memory`](../guide/workloads.md#finding-limits), \
          which [includes logs and sockets](limits.md#memory-accounting). If the message names the node, raise \
          `requests.memory`."),
        ("Evicted",
         "The node has ended the pod because of [node pressure](../guide/agent.md#eviction), a [volume \
          limit](limits.md#io-and-storage) or a [failed drive](../guide/storage.md#drives-that-fail-or-arrive-late). \
          Raise the pod's requests or that limit, or repair the drive."),
        ("AgentRestarted NodeRebooted",
         "The container [ended abruptly](../guide/agent.md#restarts-and-shutdown) with the agent or the machine."),
        ("Terminated", "The node shut down, or interrupted a container that then exited with 0."),
        ("HookFailed", "A lifecycle hook has failed. Unlike Kubernetes' events, this one has the cause."),
        ("ProbeWarning",
         "A probe passed with a warning, such as a [server on localhost](guest-runtime.md#servers-on-localhost)."),
        ("AmbiguousCommand",
         "A command may be the image's or the toolbox's. Set \
          [`husk.dev/own-commands`](guest-runtime.md#probes-and-hooks)."),
        ("WorkingDirUnsupported",
         "The guest cannot fully use its [working directory](../guide/guests.md#working-directory). Use absolute \
          paths."),
        ("AmbiguousPreopenOrder",
         "The guest may select its directories by position. Set the [order](guest-runtime.md#preopen-order)."),
        ("LogThrottled",
         "The container is slowed, because it exceeds `husk.containerLogRate`. Log less, or raise that limit."),
        ("ContainerWarning",
         "The guest has [logged](../guide/guests.md#configuration-and-logging) this message as an event."),
        ("DutyFailed",
         "`husk.dev/Working` is false: the guest reports the named [duties](../guide/releases.md#reporting-work) as \
          failing. Its log has details."),
        ("VariablesOutdated",
         "`husk.dev/VariablesCurrent` is false: a ConfigMap or Secret has changed since the container read its \
          variables. Restart the pod."),
        ("ResourceUsage", "An exited container's memory and fuel, only in `husk timeline`."),
        ("RunContainerError StartError", "A start has failed, only in `husk simulate`."),
    ]},
    Section { heading: "Networking", column: REMEDY, rows: &[
        ("ConnectionDenied",
         "A [NetworkPolicy](../guide/networking.md#networkpolicy) has denied traffic. Allow it there."),
        ("DNSLookupFailed", "External names cannot be resolved. Check the name servers and the link."),
        ("NetworkOverloaded",
         "Traffic or API requests exceed a [limit](limits.md#networking), which the message names."),
        ("ConnectionTimedOut",
         "A connection was closed, because its peer stopped reading or is unreachable. Check the link."),
        ("PortNotReachable", "A published port listens only on localhost. Listen on `0.0.0.0` or `[::]`."),
        ("FailedToBind FailedToListen",
         "A pod or a Service cannot get a port of the node. Free the port, or grant `CAP_NET_BIND_SERVICE` for one \
          below 1024."),
        ("TargetPortNotServed", "A Service's `targetPort` is not the port of its pod's HTTP handler. Change it."),
        ("RequestFailed", "An [HTTP handler](../guide/networking.md#http-servers) has failed. Read its log."),
        ("RequestTooLarge", "An incoming request's headers exceed 64 KiB or 100 fields. Send fewer."),
        ("CertificateRejected",
         "An outgoing HTTPS request cannot verify the server. Check the clock, and add a private CA to \
          `husk.network.caFiles`."),
        ("ProxyFailed",
         "The [proxy](../guide/networking.md#the-nodes-proxy) is unsupported, unreachable or refuses the tunnel. Check \
          its URL and credentials."),
        ("TLSFailed", "A connection of [`husk.dev/tls`](../guide/networking.md#tls) has failed. Follow the message."),
        ("UDPNotGranted",
         "The pod uses broadcast or multicast without a [grant](../guide/networking.md#broadcast-and-multicast). Add \
          the one in the message."),
        ("InterfaceUnavailable",
         "No granted interface is up with a suitable address. Connect one, or correct `interfaces`."),
        ("FailedToJoinGroup",
         "A multicast group cannot be joined. Free its port, allow binding it, or list fewer `interfaces`."),
        ("NodeAddressChanged", "The node has a new address."),
    ]},
    Section { heading: "Peripherals and volumes", column: REMEDY, rows: &[
        ("DeviceUnavailable DeviceAvailable",
         "A peripheral [cannot be used](../guide/peripherals.md#availability), or has returned. Check its connection, \
          its settings and the agent's permissions."),
        ("DeviceWarning",
         "A claimed peripheral has a risky or [unconfirmed setting](../guide/peripherals.md#checked-settings). Verify \
          it."),
        ("DeviceFailed", "A call to a peripheral has failed. The message has the driver's error."),
        ("SimulatedPeripherals Hardware",
         "The condition `husk.dev/Simulated`: some peripherals are \
          [simulated](../guide/peripherals.md#simulated-peripherals), or none is any longer."),
        ("ScratchSpaceFull",
         "A write has failed, because the pod's [scratch files](../guide/storage.md#scratch-files) have their whole \
          share of the disk."),
        ("HostPathCreated",
         "A missing `hostPath` was created where a later mount would hide it. Set `type: Directory`."),
        ("VolumeFailed",
         "The volume's [drive has failed](../guide/storage.md#drives-that-fail-or-arrive-late). The pod stops, and \
          starts again when the drive is back. A pod that may not restart gets `Evicted` instead, and must be created \
          again."),
        ("VolumeLost", "A claim's directory was missing, and is now empty. Restore a backup, or search `lost+found`."),
        ("VolumeRecovered", "A claim has its data back, from `lost+found` or from a volume whose object was lost."),
        ("VolumeFailedDelete VolumeFailedRecycle",
         "A released volume's data is kept. The message explains how to remove it."),
    ]},
    Section { heading: "Workloads and trials", column: REMEDY, rows: &[
        ("RolloutBlocked HeldByOldPod",
         "A Deployment's old pod [holds what the new one needs](../guide/workloads.md#rollouts). Raise \
          `maxUnavailable` to the value in the message, so that an old pod stops first."),
        ("SurgeBlocked",
         "A DaemonSet's old pod holds what the new one needs. Set `maxSurge: 0` and `maxUnavailable: 1`. To unblock \
          only this rollout, delete the old pod."),
        ("NoMatchingNode", "A DaemonSet does not select the node. Label the node, or change the template."),
        ("WaitingForClaim", "A StatefulSet's pod waits until its old claim is deleted."),
        ("WaitingForTime",
         "On a board, a CronJob or a Job with a deadline waits until the [time is known](../guide/boards.md#time), \
          for at most `time.waitSeconds` after the boot. Provide a time server, or run `husk time set`."),
        ("ClockSetBack", "A CronJob continues from an earlier time. If that is wrong, set the clock."),
        ("SkippedRun",
         "A CronJob skips runs that it had passed before the clock was set back. To run one, use `kubectl create job \
          --from`. To resume the schedule at once, create the CronJob again."),
        ("FailedSync", "A controller cannot read a stored object. Correct or delete it."),
        ("OwnerRefCycle", "Objects own each other, and are never collected. Remove a reference."),
        ("Preparing", "The old pod runs until this one is ready to [take over](../guide/fleet.md#the-hand-over)."),
        ("PreparationFailed",
         "The new pod cannot start, so the old one keeps running. Correct the cause in the message."),
        ("HandOver", "A deleted pod is [held](../guide/trials.md#real-deletions) until its successor can start."),
        ("OnTrial",
         "`husk.dev/Committed` is false, because the [trial](../guide/trials.md#what-the-node-reports) has no verdict \
          yet."),
        ("Comparing", "This version fails a duty, and the last good one runs for comparison."),
        ("Reverted",
         "This version has failed its trial. [Correct it](../guide/trials.md#after-a-revert). The last good one runs, \
          and shows `Running,Reverted` on the node."),
        ("Failed",
         "In `husk.dev/Committed`, the trial has failed without an earlier version. As an event, a pull, a start or a \
          container has failed."),
    ]},
    Section { heading: "Bundles, updates and settings", column: REMEDY, rows: &[
        ("BundleTaken BundleRemoved",
         "A bundle was imported or removed. A warning means that some of its objects \
          [conflict](../guide/images.md#what-a-bundle-owns)."),
        ("BundleRefused",
         "Nothing was changed, and the message has the cause. A board needs a trusted signature, and a run-only board \
          or a microcontroller also code for its target and [engine](../guide/images.md#migrating)."),
        ("BundleCommitted ManifestCommitted", "The release runs as it was shipped."),
        ("BundleStaged", "The release has passed its check, and waits for `husk bundle switch`."),
        ("BundleStuck BundleReverted ManifestStuck ManifestReverted",
         "The [release](../guide/releases.md#verdicts) does not run as it was shipped. The message \
          names each object and its cause."),
        ("FileIgnored",
         "An entry of the bundle directory is not imported, such as a subdirectory or a file whose name does not end \
          in `.tar`. Follow the message."),
        ("InvalidKey", "A trusted key's file is invalid, and is ignored. Replace it."),
        ("UpdateStaged UpdateOnTrial UpdateCommitted",
         "A [system update](../guide/updates.md#updating-through-the-node) or a microcontroller's firmware is \
          installed, has booted, or has passed its trial."),
        ("UpdateFailed UpdateRolledBack",
         "An update could not be installed, or has failed its trial. The previous system runs. Correct the cause in \
          the message, and [request the update again](../guide/updates.md#updating-through-the-node)."),
        ("UpdateRequestInvalid",
         "The Node's [update annotations](annotations.md#node-annotations) are invalid. Correct them."),
        ("SettingsOnTrial SettingsCommitted",
         "The node restarts to [try new settings](../guide/fleet.md#the-trial-of-settings), or they are in force."),
        ("SettingsRefused",
         "The settings are untrusted, outdated or invalid. Correct them, and sign them with a trusted key and a \
          version above the node's."),
        ("PodCannotRestart",
         "After a key's forced removal, a pod's image fails its check. [Sign \
          it](../guide/fleet.md#rotating-a-signing-key) with a current key."),
    ]},
    Section { heading: "The node", column: REMEDY, rows: &[
        ("DiskFull",
         "The data directory's [disk is full](../guide/recovery.md#a-full-or-read-only-disk). Delete pods, or run \
          `husk image gc --all`."),
        ("FilesystemIsReadOnly",
         "The condition `ReadonlyFilesystem`: the disk cannot be written. Check it, and remount it."),
        ("DiskAvailable DiskWritable FilesystemIsNotReadOnly", "The disk has space again, or can be written again."),
        ("StateNotWritten StateCopyFailed",
         "The store, or one of its copies, cannot be written. Check the disk or flash."),
        ("StateRepaired",
         "A [damaged file](../guide/recovery.md#damaged-files) was repaired. If that repeats, replace the disk."),
        ("StateSetAside",
         "The store was unusable, so the agent renamed it and created an empty one. Only static pods run. [Restore a \
          backup, or apply the objects again](../guide/recovery.md#lost-state)."),
        ("StateDamaged StateUnreadable",
         "The condition `StateLost`: stored data is lost, or cannot be read. [Restore it, and acknowledge the \
          loss](../guide/recovery.md#lost-state). As an event, `StateUnreadable` names a pod whose record cannot be \
          decoded."),
        ("SecretsLocked",
         "The [key of Secrets](../guide/security.md#secrets) is missing. Restore it, or create the Secrets again."),
        ("StateIntact", "`StateLost` is false."),
        ("ObjectUnreadable",
         "A stored object cannot be read whole. [Create it \
          again](../../runtime/apiserver/README.md#unreadable-objects)."),
        ("LoopStalled LoopRestarted",
         "A loop of the agent made no progress, or was therefore restarted. Restart the agent if \
          [`/livez`](../guide/production.md#health-checks) fails."),
        ("NotSynchronized RTCBehind",
         "The condition `TimeUnknown`: the clock is not synchronised, or a board's real-time clock is behind the last \
          saved time. On a board, provide a [time server](../guide/boards.md#time), or run `husk time set`. On a \
          host, enable NTP, as with `timedatectl set-ntp true`."),
        ("Synchronized SetManually SetFromRTC",
         "The time is known from a time server or the host's operating system, from `husk time set` or from the \
          real-time clock."),
    ]},
    Section { heading: "Clusters", column: REMEDY, rows: &[
        ("ClusterConnected", "The node has reached its cluster."),
        ("ClusterUnreachable",
         "The node cannot reach its cluster. Pods [keep running](../guide/cluster.md#outages). Check the link, or look \
          up the [error](../guide/troubleshooting.md#clusters)."),
        ("NetworkPoliciesUnreadable",
         "The node may not read the cluster's [NetworkPolicies](../guide/cluster.md#networkpolicies). Apply \
          `husk manifests`."),
        ("WaitingForResources",
         "The pod [waits](../guide/cluster.md#admission) for a terminating pod's resources, a local pod's host port, \
          or a peripheral that is late after a reboot."),
        ("UndecodablePod UnsupportedPod",
         "The node or microcontroller cannot decode or does not support the field or module in the message. Change \
          it, or use another node."),
        ("PodNameConflict", "A local pod has the same namespace and name. Delete or rename one."),
        ("OwnerUnknown",
         "The node may not read a held pod's workload, so a missing successor counts as a deletion. Run `husk \
          manifests \\| kubectl apply -f -`."),
        ("Readmitted", "An evicted pod starts again, because it is static or its cluster is unreachable."),
        ("DuplicateName ReportReplaced",
         "Two machines run as [one Node](../guide/fleet.md#duplicate-names). Run `husk leave` on one, and join it \
          under another name."),
    ]},
    Section { heading: "Microcontrollers", column: REMEDY, rows: &[
        ("KubeletNotReady", "The gateway has no session with the microcontroller. Check its power and its line."),
        ("LineNoisy FramesDamaged", "The serial line damages frames. Check its cable and its ground."),
        ("FramesIntact", "The condition `LineNoisy` is false."),
        ("WrongBoard",
         "[Another microcontroller](../guide/microcontrollers.md#behind-a-gateway) is on the line. Check the cable, \
          or change `id`."),
        ("UnknownPods",
         "The microcontroller runs pods that the gateway's store lacks. [Restore a backup, or acknowledge the \
          loss](../guide/recovery.md#lost-state)."),
        ("UnsupportedBoard",
         "The microcontroller has no identity, has another gateway's key, or runs firmware that cannot be a node. \
          Flash an image from [`husk board image --gateway-key`](../guide/microcontrollers.md#behind-a-gateway) with \
          the public half of `husk.microcontrollers.key`."),
        ("CodeRefused",
         "The microcontroller has rejected the pod's code, or cannot write its flash. If the message names the \
          signature, [sign the module](../guide/microcontrollers.md#running-pods) with the key in the \
          microcontroller's image."),
        ("OutOfflash",
         "The microcontroller lacks enough consecutive free sectors. Shrink the pod's modules, or delete another pod. \
          If two replicas do not fit, give the Deployment the strategy `Recreate`."),
        ("OutOfpods",
         "The microcontroller has its [maximum number of pods](../guide/microcontrollers.md#hardware). The pod starts \
          when you delete another."),
        ("Updating", "A pod's old version runs while the gateway fetches and writes the new one."),
        ("Stopped", "A container has ended."),
        ("BundleAccepted", "The pods of a new [bundle](../guide/microcontrollers.md#bundles) are Ready."),
        ("RolledBack",
         "A new bundle's pods were not Ready in time or before a reset, so the previous bundle runs. If the pods need \
          more time, raise `--ready-within`."),
    ]},
    Section { heading: "As in Kubernetes", column: "Topic", rows: &[
        ("Scheduled SchedulingGated Preempted TaintManagerEviction", "Scheduling"),
        ("NodeAffinity NodePorts TaintToleration NodeShutdown PodOSNotSupported", "Rejected pods"),
        ("Pulling Pulled ErrImageNeverPull InvalidImageName ImageInspectError InspectFailed \
          FailedToRetrieveImagePullSecret",
         "Images"),
        ("ContainerCreating PodInitializing Created Started SandboxChanged", "Starts"),
        ("Unhealthy FailedPostStartHook PostStartHookError FailedPreStopHook LifecycleHTTPFallback",
         "Probes and hooks"),
        ("Killing Completed Error DeadlineExceeded ContainerStatusUnknown", "Ends of containers, pods and Jobs"),
        ("BackOff CrashLoopBackOff RestartAllContainersStarted RestartingAllContainers", "Restarts"),
        ("ContainersNotInitialized ContainersNotReady ReadinessGatesNotReady UnknownContainerStatuses PodCompleted \
          PodFailed",
         "Pods that are not ready"),
        ("PreemptionByScheduler DeletionByTaintManager EvictionByEvictionAPI TerminationByKubelet",
         "The condition `DisruptionTarget`"),
        ("ResizeStarted ResizeCompleted ResizeError ResizeDeferred ResizeInfeasible Deferred Infeasible", "Resizes"),
        ("Starting NodeReady KubeletReady Rebooted Shutdown", "The node's starts and stops"),
        ("EvictionThresholdMet KubeletHas… NodeHasInsufficientMemory NodeHasSufficientMemory NodeHasDiskPressure \
          NodeHasNoDiskPressure NodeHasInsufficientPID NodeHasSufficientPID FreeDiskSpaceFailed ImageGCFailed",
         "Node pressure"),
        ("SuccessfulCreate SuccessfulDelete FailedCreate FailedUpdate FailedDelete OwnerRefInvalidNamespace",
         "All controllers"),
        ("ScalingReplicaSet NewReplicaSetCreated FoundNewReplicaSet ReplicaSetUpdated NewReplicaSetAvailable \
          ReplicaSetCreateError ProgressDeadlineExceeded MinimumReplicasAvailable MinimumReplicasUnavailable \
          DeploymentPaused DeploymentResumed",
         "Deployments"),
        ("FailedDaemonPod SucceededDaemonPod RecreatingFailedPod RecreatingTerminatedPod",
         "Replaced pods of DaemonSets and StatefulSets"),
        ("CompletionsReached SuccessPolicy BackoffLimitExceeded PodFailurePolicy FailedIndexes \
          MaxFailedIndexesExceeded Suspended JobSuspended Resumed JobResumed",
         "Jobs"),
        ("SawCompletedJob MissingJob JobAlreadyActive MissSchedule TooManyMissedTimes InvalidSchedule \
          UnparseableSchedule UnknownTimeZone",
         "CronJobs"),
        ("WaitForFirstConsumer ProvisioningSucceeded ProvisioningFailed FailedBinding VolumeMismatch ClaimLost \
          ClaimMisbound VolumeResizeSuccessful VolumeResizeFailed",
         "Claims"),
        ("SufficientPods InsufficientPods NoPods SyncFailed", "Disruption budgets"),
        ("ResourcesDiscovered ParsedGroupVersions ContentDeleted ContentDeletionFailed ContentRemoved \
          SomeResourcesRemain ContentHasNoFinalizers SomeFinalizersRemain",
         "Terminating namespaces"),
    ]},
];
