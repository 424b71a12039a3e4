//! Support for configuration files that were written for a kubelet, such as kubeadm's `config.yaml`.

use husk_api::Gates;
use serde_json::Value;

use super::AgentConfiguration;

/// The fields of upstream's `KubeletConfiguration` that `AgentConfiguration` does not have, separated by spaces.
const FIELDS: &str = "\
    address allowedUnsafeSysctls authentication authorization cgroupDriver cgroupRoot cgroupsPerQOS clusterDNS \
    clusterDomain configMapAndSecretChangeDetectionStrategy containerLogMaxFiles containerLogMaxWorkers \
    containerLogMonitorInterval containerRuntimeEndpoint contentType cpuCFSQuota cpuCFSQuotaPeriod cpuManagerPolicy \
    cpuManagerPolicyOptions cpuManagerReconcilePeriod enableContentionProfiling enableControllerAttachDetach \
    enableDebugFlagsHandler enableDebuggingHandlers enableProfilingHandler enableServer enableSystemLogHandler \
    enableSystemLogQuery enforceNodeAllocatable eventBurst eventRecordQPS failCgroupV1 failSwapOn hairpinMode \
    healthzBindAddress healthzPort httpCheckFrequency imagePullCredentialsVerificationPolicy imageServiceEndpoint \
    iptablesDropBit iptablesMasqueradeBit kernelMemcgNotification kubeAPIBurst kubeAPIQPS kubeReservedCgroup \
    kubeletCgroups localStorageCapacityIsolation logging makeIPTablesUtilChains maxOpenFiles memoryManagerPolicy \
    memorySwap mergeDefaultEvictionSettings nodeLeaseDurationSeconds nodeStatusMaxImages nodeStatusReportFrequency \
    nodeStatusUpdateFrequency oomScoreAdj podCIDR podLogsDir podPidsLimit podsPerCore port \
    preloadedImagesVerificationAllowlist protectKernelDefaults providerID qosReserved readOnlyPort registerNode \
    registerWithTaints registryBurst registryPullQPS reservedMemory reservedSystemCPUs rotateCertificates runOnce \
    runtimeRequestTimeout seccompDefault serverTLSBootstrap showHiddenMetricsForVersion \
    shutdownGracePeriodByPodPriority singleProcessOOMKill staticPodURL staticPodURLHeader \
    streamingConnectionIdleTimeout syncFrequency systemCgroups systemReservedCgroup tlsCertFile tlsCipherSuites \
    tlsCurvePreferences tlsMinVersion tlsPrivateKeyFile topologyManagerPolicy topologyManagerPolicyOptions \
    topologyManagerScope tracing volumePluginDir volumeStatsAggPeriod";

/// The eviction signals that only the kubelet has.
const SIGNALS: [&str; 4] =
    ["allocatableMemory.available", "containerfs.available", "containerfs.inodesFree", "pid.available"];

/// The maps whose keys are eviction signals.
const EVICTION_FIELDS: [&str; 4] =
    ["evictionHard", "evictionMinimumReclaim", "evictionSoft", "evictionSoftGracePeriod"];

/// Removes the fields that only the kubelet has, and returns their paths.
///
/// If there is such a field, the file was written for a kubelet. The feature gates and eviction signals that Husk lacks
/// are then removed too. In any other file they are mistakes, which validation reports.
pub(super) fn remove(file: &mut Value) -> Vec<String> {
    let mut removed = Vec::new();
    remove_keys(Some(file), "", |name| FIELDS.split(' ').any(|field| field == name), &mut removed);
    if !removed.is_empty() {
        for field in EVICTION_FIELDS {
            remove_keys(file.get_mut(field), &format!("{field}."), |name| SIGNALS.contains(&name), &mut removed);
        }
        let is_unknown = |name: &str| Gates::with_overrides(&[(name.to_owned(), true)].into()).is_err();
        remove_keys(file.get_mut("featureGates"), "featureGates.", is_unknown, &mut removed);
    }
    removed.sort();
    removed
}

fn remove_keys(map: Option<&mut Value>, prefix: &str, is_ignored: fn(&str) -> bool, removed: &mut Vec<String>) {
    let Some(Value::Object(map)) = map else { return };
    removed.extend(map.keys().filter(|name| is_ignored(name)).map(|name| format!("{prefix}{name}")));
    map.retain(|name, _| !is_ignored(name));
}

impl AgentConfiguration {
    /// Unsets durations of `0s`, which kubeadm writes for unset fields and the kubelet replaces with their defaults.
    ///
    /// In a file that was not written for a kubelet, zero keeps its literal meaning wherever that is usable.
    pub(super) fn default_zero_durations(&mut self, is_for_kubelet: bool) {
        self.file_check_frequency.take_if(|span| span.0.is_zero());
        if is_for_kubelet {
            self.eviction_pressure_transition_period.take_if(|span| span.0.is_zero());
            self.image_minimum_gc_age.take_if(|span| span.0.is_zero());
        }
    }
}
