//! Support for configuration files that were written for a kubelet, such as kubeadm's `config.yaml`.

use husk_api::Gates;
use serde_json::Value;

use super::Configuration;

/// The fields of upstream's `KubeletConfiguration` that `Configuration` does not have, separated by spaces.
const FIELDS: &str = "\
    allowedUnsafeSysctls authorization cgroupDriver cgroupRoot cgroupsPerQOS clusterDNS clusterDomain \
    configMapAndSecretChangeDetectionStrategy containerLogMaxFiles containerLogMaxWorkers containerLogMonitorInterval \
    containerRuntimeEndpoint contentType cpuCFSQuota cpuCFSQuotaPeriod cpuManagerPolicy cpuManagerPolicyOptions \
    cpuManagerReconcilePeriod enableContentionProfiling enableControllerAttachDetach enableDebugFlagsHandler \
    enableDebuggingHandlers enableProfilingHandler enableServer enableSystemLogHandler enableSystemLogQuery \
    enforceNodeAllocatable eventBurst eventRecordQPS failCgroupV1 failSwapOn hairpinMode healthzBindAddress \
    healthzPort httpCheckFrequency imagePullCredentialsVerificationPolicy imageServiceEndpoint iptablesDropBit \
    iptablesMasqueradeBit kernelMemcgNotification kubeAPIBurst kubeAPIQPS kubeReservedCgroup kubeletCgroups \
    localStorageCapacityIsolation logging makeIPTablesUtilChains maxOpenFiles memoryManagerPolicy memorySwap \
    nodeStatusMaxImages nodeStatusUpdateFrequency oomScoreAdj podCIDR podLogsDir \
    podPidsLimit podsPerCore preloadedImagesVerificationAllowlist protectKernelDefaults qosReserved readOnlyPort \
    registerNode registryBurst registryPullQPS reservedMemory reservedSystemCPUs runOnce runtimeRequestTimeout \
    seccompDefault showHiddenMetricsForVersion shutdownGracePeriodByPodPriority singleProcessOOMKill staticPodURL \
    staticPodURLHeader streamingConnectionIdleTimeout syncFrequency systemCgroups systemReservedCgroup tlsCipherSuites \
    tlsCurvePreferences tlsMinVersion topologyManagerPolicy topologyManagerPolicyOptions topologyManagerScope tracing \
    volumePluginDir volumeStatsAggPeriod";

/// The kubelet's fields that take effect only in a cluster, separated by spaces.
const CLUSTER_FIELDS: &str = "\
    address authentication nodeLeaseDurationSeconds nodeStatusReportFrequency port providerID registerWithTaints \
    rotateCertificates serverTLSBootstrap tlsCertFile tlsPrivateKeyFile";

/// The eviction signals that only the kubelet has.
const SIGNALS: [&str; 4] =
    ["allocatableMemory.available", "containerfs.available", "containerfs.inodesFree", "pid.available"];

/// The maps whose keys are eviction signals.
const EVICTION_FIELDS: [&str; 4] =
    ["evictionHard", "evictionMinimumReclaim", "evictionSoft", "evictionSoftGracePeriod"];

/// The program that a file was written for.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Audience {
    Husk,
    /// The file has one of [`FIELDS`] or [`CLUSTER_FIELDS`], or `mergeDefaultEvictionSettings`.
    Kubelet,
}

/// Removes the fields that only the kubelet has, and returns their paths.
///
/// From a kubelet's file, the feature gates and eviction signals that Husk lacks are removed too. In any other file they
/// are mistakes, which validation reports.
pub(super) fn remove(file: &mut Value) -> (Audience, Vec<String>) {
    let mut removed = Vec::new();
    remove_keys(Some(file), "", |name| FIELDS.split(' ').any(|field| field == name), &mut removed);

    let mut signs = CLUSTER_FIELDS.split(' ').chain(["mergeDefaultEvictionSettings"]);
    let has_sign = signs.any(|field| file.get(field).is_some());
    let audience = if has_sign || !removed.is_empty() { Audience::Kubelet } else { Audience::Husk };
    if audience == Audience::Kubelet {
        for field in EVICTION_FIELDS {
            remove_keys(file.get_mut(field), &format!("{field}."), |name| SIGNALS.contains(&name), &mut removed);
        }
        let is_unknown = |name: &str| Gates::with_overrides(&[(name.to_owned(), true)].into()).is_err();
        remove_keys(file.get_mut("featureGates"), "featureGates.", is_unknown, &mut removed);
    }
    removed.sort();
    (audience, removed)
}

fn remove_keys(map: Option<&mut Value>, prefix: &str, is_ignored: fn(&str) -> bool, removed: &mut Vec<String>) {
    let Some(Value::Object(map)) = map else { return };
    removed.extend(map.keys().filter(|name| is_ignored(name)).map(|name| format!("{prefix}{name}")));
    map.retain(|name, _| !is_ignored(name));
}

impl Configuration {
    /// Returns whether a key is a top-level field of this configuration or of the kubelet's, or a misspelling of one.
    pub fn resembles_field(key: &str) -> bool {
        let own = serde_json::to_value(Self::default()).unwrap_or_default();
        let own = own.as_object().into_iter().flat_map(|fields| fields.keys().map(String::as_str));
        husk_api::nearest(key, own.chain(FIELDS.split(' ')).chain(CLUSTER_FIELDS.split(' '))).is_some()
    }

    /// Unsets durations of `0s`, which kubeadm writes for unset fields and the kubelet replaces with their defaults.
    ///
    /// In a file that was not written for a kubelet, zero keeps its literal meaning wherever that is usable.
    pub(super) fn default_zero_durations(&mut self, audience: Audience) {
        self.file_check_frequency.take_if(|span| span.0.is_zero());
        if audience == Audience::Kubelet {
            self.eviction_pressure_transition_period.take_if(|span| span.0.is_zero());
            self.image_minimum_gc_age.take_if(|span| span.0.is_zero());
        }
    }
}
