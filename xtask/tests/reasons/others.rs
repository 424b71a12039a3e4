//! The parts of the product that have CamelCase words other than reasons.

/// The modules that are not scanned. A new reason must not originate in one of them.
pub(super) const SKIPPED: &[&str] = &[
    // The clients and the simulator, which report no reasons of their own.
    "runtime/card/src",
    "runtime/cli/src",
    "runtime/sim/src",
    // The kinds, fields and values of the API.
    "runtime/api/src/defaults",
    "runtime/api/src/gates",
    "runtime/api/src/manifest",
    "runtime/api/src/schema",
    "runtime/api/src/validate",
    // HTTP errors, and the columns of pods.
    "runtime/api/src/printing",
    "runtime/apiserver/src/status",
    // These list reasons only to filter, count or test them.
    "runtime/agent/src/config/reference",
    "runtime/cluster/src/report/metered",
    "runtime/node/src/stats/metrics",
];

/// The CamelCase words of all other modules that are not reasons, separated by spaces.
pub(super) const WORDS: &[&str] = &[
    // Reasons that no user sees from Husk: it only reads them, or passes them between its own parts.
    "DeletionByPodGC ExecError ImageRefused Preempting TransientShortage",
    // The endings of `KubeletHas…`, besides `DiskPressure`.
    "InsufficientMemory InsufficientPID NoDiskPressure SufficientMemory SufficientPID",
    // Types of conditions.
    "AllContainersRestarting Approved Available Complete ContainersReady Denied DiskPressure DisruptionAllowed \
     DisruptionTarget FailureTarget Initialized MemoryPressure NamespaceContentRemaining \
     NamespaceDeletionContentFailure NamespaceDeletionDiscoveryFailure NamespaceDeletionGroupVersionParsingFailure \
     NamespaceFinalizersRemaining PIDPressure PodReadyToStartContainers PodResizeInProgress PodResizePending \
     PodRestartInPlace PodScheduled Progressing ReadonlyFilesystem Ready ReplicaFailure StateLost SuccessCriteriaMet \
     TimeUnknown …InitiallyScheduled",
    // Reasons and causes of HTTP errors.
    "AlreadyExists Conflict DisruptionBudget ExitCode Failure FieldManagerConflict FieldValueInvalid Forbidden \
     InsufficientStorage InternalError Invalid MethodNotAllowed NamespaceTerminating NonZeroExitCode NotFound \
     RequestEntityTooLarge ServiceUnavailable Success Timeout TooManyRequests Unauthorized",
    // Phases and states.
    "Active Bound Committed Connected Connecting False Held JoinFailed Joining Left Lost Normal Pending Refused \
     Rejected Released Restored Running Staged Standalone Stuck Succeeded Terminating Trial True Unknown Unreachable \
     Waiting Warning",
    // Kinds.
    "APIGroup APIGroupDiscoveryList APIGroupList APIResourceList APIVersions Binding CertificateSigningRequest \
     ClusterRole ClusterRoleBinding CompositePodGroup Config ConfigMap ControllerRevision CreateOptions CronJob \
     DaemonSet Deployment EndpointSlice Endpoints Event Eviction ExecCredential HorizontalPodAutoscaler Job \
     KubeletConfiguration Lease LimitRange List LocalSubjectAccessReview Namespace NetworkPolicy Node NodeMetrics \
     PartialObjectMetadata PartialObjectMetadataList PatchOptions PersistentVolume PersistentVolumeClaim Pod \
     PodDisruptionBudget PodGroup PodList PodMetrics PodTemplate PriorityClass ReplicaSet ReplicationController Role \
     RoleBinding RuntimeClass Scale Secret SelfSubjectAccessReview SelfSubjectReview SelfSubjectRulesReview Service \
     ServiceAccount StatefulSet Status StorageClass SubjectAccessReview Table Timeline TokenRequest TokenReview \
     UpdateOptions VolumeAttributesClass …List",
    // Values of the API's fields.
    "Always Apply Background BestEffort Burstable ClientIP ClusterFirst Container CrossNamespacePodAffinity Default \
     Delete Directory DirectoryOrCreate Disabled Egress Enabled Equal Exists ExtendWebSocketsToKubelet \
     FallbackToLogsOnError FieldsV1 File FileOrCreate Filesystem Forbid Foreground Group Guaranteed Hostname IPv4 IPv6 \
     IfPossible In InPlacePodLevelResourcesVerticalScaling InPlacePodVerticalScalingInitContainers Indexed Ingress \
     InternalIP Linux Local Memory Never NoExecute NoSchedule None NotBestEffort NotTerminating OnDelete OnFailure \
     OnRootMismatch Orphan Parallel PreferNoSchedule Replace Retain RollingUpdate SingleStack Update User",
    // The rest, such as units and the names of types, fields and columns.
    "AccountDir Address AddressType Age All AllowVolumeExpansion At Authority Basic Bearer BitLocker BuiltinImage \
     Canceled Capacity ChaChaPoly Claim Class Client Cluster Cmd Completions ContainerProfile Containers Controller \
     Count Create Credentials Current Data Desired Device DeviceKey Duration Ei Engine Entrypoint Env Epochs Err Exact \
     ExternalIP Gang Gi Groups H4sI HTTPSPort Handler Holder Hosts Husk HuskFuel Ignore Images Immediate \
     InitiallyScheduled Kernel Ki Landlock Layers Limit Liveness Login Max MaxPods MemoryReferences Message Metadata \
     Mi MinPods Name Namespaced NodeNetwork NotOlderThan NotReady Object Objects Opaque Options OwnProxy Parameters \
     PascalCase Password Percent Pi PodObject Pods Policy Port Ports PreemptionPolicy Pressure Provisioner Pull \
     ReadOnlyMany ReadWriteMany ReadWriteOnce ReadWriteOncePod Readiness Reason ReclaimPolicy Reference Refusal \
     Replicas RepoTags Request Resource ResourceQuota ResourceVersion Revision Roles Rust Schedule Selector \
     ServiceAccounts Sha256 Source Startup StopSignal Store Strict String Subobject SupervisorPort Suspend Targets Ti \
     Time Timezone Type Upgrade Users Utilization Value Verifier Version Volume VolumeBindingMode VolumeMode Warn \
     WasmtimeFuel Window WorkingDir Workload …Ki",
];
