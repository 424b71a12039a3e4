//! Kubernetes feature gates (NODE-06).
//!
//! Names and defaults follow upstream. Each known gate is either configurable or locked to a fixed value.

mod disabled;

use std::collections::BTreeMap;

use crate::version::KUBERNETES_MINOR;

pub use disabled::{drop_disabled_fields, drop_disabled_in_spec, gates_with_used};

/// A configurable feature gate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "these are upstream's names; `SWITCHES` describes each gate")]
pub enum Gate {
    ClusterTrustBundleProjection,
    ContainerRestartRules,
    ContainerStopSignals,
    EnvFiles,
    GenericWorkload,
    H2CContainerProbe,
    HostnameOverride,
    ImageVolume,
    KubeletCrashLoopBackOffMax,
    MemoryQoS,
    PodCertificateRequest,
    PodLevelResources,
    ReduceDefaultCrashLoopBackOffDecay,
    RestartAllContainersOnContainerExits,
    TaintTolerationComparisonOperators,
    UserNamespacesHostNetworkSupport,
    UserNamespacesSupport,
}

/// Definition of a configurable gate.
struct GateSpec {
    gate: Gate,
    name: &'static str,
    /// Default in Kubernetes.
    upstream: bool,
    /// Default in Husk.
    husk_default: bool,
    /// Description of the gated feature.
    description: &'static str,
}

/// Defines a gate that has the same default in Husk as in Kubernetes.
const fn switch(gate: Gate, name: &'static str, upstream: bool, description: &'static str) -> GateSpec {
    GateSpec { gate, name, upstream, husk_default: upstream, description }
}

/// Defines a gate that is disabled by default in Kubernetes but enabled by default in Husk.
const fn enabled_in_husk(gate: Gate, name: &'static str, description: &'static str) -> GateSpec {
    GateSpec { gate, name, upstream: false, husk_default: true, description }
}

/// All configurable gates, in the order of [`Gate`].
const SWITCHES: [GateSpec; 17] = [
    switch(
        Gate::ClusterTrustBundleProjection,
        "ClusterTrustBundleProjection",
        false,
        "`clusterTrustBundle` in projected volumes",
    ),
    switch(
        Gate::ContainerRestartRules,
        "ContainerRestartRules",
        true,
        "`restartPolicy` and `restartPolicyRules` of containers; sidecars are not affected",
    ),
    enabled_in_husk(Gate::ContainerStopSignals, "ContainerStopSignals", "`lifecycle.stopSignal`"),
    switch(Gate::EnvFiles, "EnvFiles", true, "`fileKeyRef` in `env`"),
    switch(Gate::GenericWorkload, "GenericWorkload", false, "`schedulingGroup`"),
    enabled_in_husk(Gate::H2CContainerProbe, "H2CContainerProbe", "`protocol` of `httpGet`"),
    switch(Gate::HostnameOverride, "HostnameOverride", true, "`hostnameOverride`"),
    switch(Gate::ImageVolume, "ImageVolume", true, "`image` volumes"),
    switch(
        Gate::KubeletCrashLoopBackOffMax,
        "KubeletCrashLoopBackOffMax",
        true,
        "`crashLoopBackOff.maxContainerRestartPeriod` in the agent configuration",
    ),
    enabled_in_husk(
        Gate::MemoryQoS,
        "MemoryQoS",
        "`memoryThrottlingFactor` and `memoryReservationPolicy` in the agent configuration",
    ),
    switch(Gate::PodCertificateRequest, "PodCertificateRequest", false, "`podCertificate` in projected volumes"),
    switch(Gate::PodLevelResources, "PodLevelResources", true, "`resources` of a pod"),
    switch(
        Gate::ReduceDefaultCrashLoopBackOffDecay,
        "ReduceDefaultCrashLoopBackOffDecay",
        false,
        "a back-off of 1s, 2s … 60s instead of 10s, 20s … 300s",
    ),
    switch(
        Gate::RestartAllContainersOnContainerExits,
        "RestartAllContainersOnContainerExits",
        true,
        "the action `RestartAllContainers` in `restartPolicyRules`",
    ),
    switch(
        Gate::TaintTolerationComparisonOperators,
        "TaintTolerationComparisonOperators",
        false,
        "the operators `Lt` and `Gt` of tolerations",
    ),
    switch(
        Gate::UserNamespacesHostNetworkSupport,
        "UserNamespacesHostNetworkSupport",
        false,
        "`hostNetwork` together with `hostUsers: false`",
    ),
    switch(Gate::UserNamespacesSupport, "UserNamespacesSupport", true, "`hostUsers`"),
];

/// Upstream gates that are recognized but locked, with their fixed values.
const FIXED: [(&str, bool); 14] = [
    ("ChangeContainerStatusOnKubeletRestart", false),
    ("CompositePodGroup", false),
    ("GangScheduling", false),
    ("InPlacePodLevelResourcesVerticalScaling", true),
    ("InPlacePodVerticalScaling", true),
    ("InPlacePodVerticalScalingInitContainers", true),
    ("PodLifecycleSleepAction", true),
    ("PodLifecycleSleepActionAllowZero", true),
    ("PodObservedGenerationTracking", true),
    ("PodReadyToStartContainersCondition", true),
    ("PodSchedulingReadiness", true),
    ("RecursiveReadOnlyMounts", true),
    ("RelaxedEnvironmentVariableValidation", true),
    ("SidecarContainers", true),
];

impl Gate {
    /// Returns the name used in the `featureGates` configuration.
    pub fn name(self) -> &'static str {
        SWITCHES[self as usize].name
    }
}

/// The set of enabled feature gates.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Gates(u32);

impl Gates {
    /// The Kubernetes defaults.
    pub const UPSTREAM: Self = Self::by_default(true);

    /// All gates enabled.
    pub const ALL: Self = Self((1 << SWITCHES.len()) - 1);

    /// Returns the Kubernetes defaults if `upstream` is set, and Husk's defaults otherwise.
    const fn by_default(upstream: bool) -> Self {
        let (mut bits, mut index) = (0, 0);
        while index < SWITCHES.len() {
            let GateSpec { gate, upstream: upstream_default, husk_default, .. } = &SWITCHES[index];
            assert!(*gate as usize == index, "`SWITCHES` must be in the order of `Gate`");
            if if upstream { *upstream_default } else { *husk_default } {
                bits |= 1 << index;
            }
            index += 1;
        }
        Self(bits)
    }

    /// Returns whether the gate is enabled.
    pub const fn has(self, gate: Gate) -> bool {
        self.0 & (1 << gate as u32) != 0
    }

    /// Returns a copy with one gate enabled or disabled.
    #[must_use]
    pub const fn with(self, gate: Gate, on: bool) -> Self {
        let bit = 1 << gate as u32;
        Self(if on { self.0 | bit } else { self.0 & !bit })
    }

    /// Enables the named gate. Returns `false` if no configurable gate has that name.
    pub fn enable(&mut self, name: &str) -> bool {
        let found = SWITCHES.iter().find(|switch| switch.name == name);
        found.map(|switch| *self = self.with(switch.gate, true)).is_some()
    }

    /// Applies the configured gate values on top of the defaults. Also returns a warning for each attempt to change a
    /// locked gate.
    ///
    /// # Errors
    /// Returns an error if a gate is unknown.
    pub fn with_overrides(overrides: &BTreeMap<String, bool>) -> Result<(Self, Vec<String>), UnknownGate> {
        let (mut gates, mut warnings) = (Self::default(), Vec::new());
        for (name, on) in overrides {
            if let Some(switch) = SWITCHES.iter().find(|switch| switch.name == name) {
                gates = gates.with(switch.gate, *on);
            } else if let Some((_, fixed)) = FIXED.iter().find(|(known, _)| known == name) {
                if on != fixed {
                    warnings.push(format!("featureGates.{name}: ignored; the gate is locked to {fixed} in Husk"));
                }
            } else {
                let known = SWITCHES.iter().map(|switch| switch.name).chain(FIXED.iter().map(|(name, _)| *name));
                return Err(UnknownGate { name: name.clone(), suggestion: crate::suggest::nearest(name, known) });
            }
        }
        Ok((gates, warnings))
    }
}

/// Error for the name of a feature gate that does not exist. A retry cannot help.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("featureGates.{name}: unknown feature gate{}", suggestion.map(|gate| format!("; did you mean `{gate}`?")).unwrap_or_default())]
pub struct UnknownGate {
    /// The name as configured.
    pub name: String,
    /// The gate with the most similar name, if one is similar enough.
    pub suggestion: Option<&'static str>,
}

impl Default for Gates {
    /// Returns Husk's defaults.
    fn default() -> Self {
        const HUSK_DEFAULTS: Gates = Gates::by_default(false);
        HUSK_DEFAULTS
    }
}

impl std::fmt::Debug for Gates {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(SWITCHES.iter().filter(|switch| self.has(switch.gate)).map(|switch| switch.name)).finish()
    }
}

/// Returns a Markdown section that lists the feature gates.
pub fn gate_table_markdown() -> String {
    let word = |on: bool| if on { "on" } else { "off" };
    let mut table = section_header();
    for GateSpec { name, upstream, husk_default, description, .. } in &SWITCHES {
        table.push_str(&format!("| `{name}` | {} | {} | {description} |\n", word(*upstream), word(*husk_default)));
    }
    let fixed = |on: bool| {
        let names = FIXED.iter().filter(|(_, fixed)| *fixed == on).map(|(name, _)| format!("`{name}`"));
        names.collect::<Vec<_>>().join(", ")
    };
    let groups = "Gangs and composite pod groups work nevertheless; they need only `GenericWorkload`.";
    table + &format!("\nLocked to on: {}.\n\nLocked to off: {}. {groups}\n", fixed(true), fixed(false))
}

fn section_header() -> String {
    format!(
        "## Feature gates

`featureGates` in the [configuration](configuration.md) takes these names; another one is an error. The Kubernetes defaults are
those of 1.{KUBERNETES_MINOR}. A field of a disabled feature is dropped with a warning, but a pod that already uses it keeps it.

| Gate | Kubernetes | Husk | Enables |
|---|---|---|---|
"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configuration_overrides_defaults() {
        let overrides = |list: &[(&str, bool)]| list.iter().map(|(name, on)| ((*name).to_owned(), *on)).collect();
        let (gates, warnings) =
            Gates::with_overrides(&overrides(&[("EnvFiles", false), ("GenericWorkload", true)])).expect("known");
        assert!(!gates.has(Gate::EnvFiles) && gates.has(Gate::GenericWorkload) && gates.has(Gate::ImageVolume));
        assert_eq!(warnings, [""; 0]);
        let (gates, warnings) = Gates::with_overrides(&overrides(&[("SidecarContainers", false)])).expect("known");
        assert_eq!(gates, Gates::default());
        assert_eq!(warnings, ["featureGates.SidecarContainers: ignored; the gate is locked to true in Husk"]);
        assert_eq!(
            Gates::with_overrides(&overrides(&[("EnvFile", true)])).map_err(|error| error.to_string()),
            Err("featureGates.EnvFile: unknown feature gate; did you mean `EnvFiles`?".into())
        );
    }

    #[test]
    fn names_are_sorted_and_match_variants() {
        let names: Vec<_> = SWITCHES.iter().map(|switch| switch.name).collect();
        assert!(names.is_sorted() && FIXED.is_sorted());
        assert!(SWITCHES.iter().all(|switch| format!("{:?}", switch.gate) == switch.gate.name()));
    }
}
