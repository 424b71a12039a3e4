//! Validation of a parsed configuration.

use std::path::{Component, Path};
use std::time::Duration;

use husk_api::{Gate, Gates};
use husk_core::quantity::Quantity;
use husk_node::security::users::IDS_PER_POD;

use super::Configuration;

const API_VERSION: &str = "kubelet.config.k8s.io/v1beta1";
const KIND: &str = "KubeletConfiguration";

/// Memory that the compiler needs for the smallest module, in bytes.
const MIN_COMPILE_MEMORY: i64 = 16 << 20;

impl Configuration {
    /// Checks the constraints that the types cannot express.
    pub(crate) fn check(&self) -> Result<(), String> {
        self.checked_cluster()?;
        self.husk.logs.policy()?;
        self.husk.otlp.settings()?;
        self.husk.microcontrollers.check()?;
        self.writes_per_day()?;
        for (field, actual, expected) in [("apiVersion", &self.api_version, API_VERSION), ("kind", &self.kind, KIND)] {
            if let Some(actual) = actual.as_ref().filter(|actual| *actual != expected) {
                return Err(format!("{field}: `{actual}` is not supported: write {expected}, or leave it out"));
            }
        }
        let period = self.crash_loop_back_off.max_container_restart_period.map(|span| span.0);
        if period.is_some_and(|period| !(Duration::from_secs(1)..=Duration::from_secs(300)).contains(&period)) {
            return Err("crashLoopBackOff.maxContainerRestartPeriod: must be from 1s to 300s".into());
        }
        if let (Some(all), Some(critical)) = (self.shutdown_grace_period, self.shutdown_grace_period_critical_pods)
            && critical.0 > all.0
        {
            return Err("shutdownGracePeriodCriticalPods: must not be longer than shutdownGracePeriod".into());
        }
        let (gates, _) = Gates::with_overrides(&self.feature_gates).map_err(|error| error.to_string())?;
        if period.is_some() && !gates.has(Gate::KubeletCrashLoopBackOffMax) {
            return Err(
                "crashLoopBackOff.maxContainerRestartPeriod: the feature gate KubeletCrashLoopBackOffMax is off: \
                        turn it on, or leave this out"
                    .into(),
            );
        }
        if self.user_namespaces.ids_per_pod.is_some_and(|ids| ids == 0 || ids % IDS_PER_POD != 0) {
            return Err(format!("userNamespaces.idsPerPod: must be a multiple of {IDS_PER_POD}"));
        }
        self.evictions()?;
        self.guest_limits()?;
        self.log()?;
        self.checked_network()?;
        self.husk.devices.check()?;
        if self.max_pods == Some(0) {
            return Err("maxPods: must be at least 1".into());
        }
        // Written as a negation so that NaN is rejected too.
        if let Some(factor) = self.memory_throttling_factor.filter(|factor| !(*factor > 0.0 && *factor <= 1.0)) {
            return Err(format!(
                "memoryThrottlingFactor: {factor} must be greater than 0 and less than or equal to 1.0"
            ));
        }
        if let Some(max) = self.max_parallel_image_pulls {
            let serialize = self.serialize_image_pulls.unwrap_or(true);
            if max < 1 {
                return Err(format!("maxParallelImagePulls: {max} must be a positive number"));
            }
            if serialize && max > 1 {
                return Err(format!(
                    "maxParallelImagePulls: {max} cannot be larger than 1 unless serializeImagePulls is set to false"
                ));
            }
        }
        if let Some(problem) = self.images().problems().into_iter().chain(self.registries().problems()).next() {
            return Err(problem);
        }
        if let Some(problem) = self.registry_access().problems().pop() {
            return Err(problem);
        }
        if let Some(path) = self.husk.allowed_host_paths.iter().flatten().find(|path| !is_plain(path)) {
            return Err(format!("husk.allowedHostPaths: `{}` must be an absolute path without `..`", path.display()));
        }
        if !self.husk.image_sources.is_empty() && self.husk.require_signed_bundles == Some(true) {
            let problem = "provides unsigned images, which husk.requireSignedBundles rejects";
            return Err(format!("husk.imageSources: {problem}; remove one of them"));
        }
        for (field, text) in [
            ("husk.compiledCodeLimit", &self.husk.compiled_code_limit),
            ("husk.compileMemory", &self.husk.compile_memory),
        ] {
            let amount =
                text.as_deref().map(Quantity::parse).transpose().map_err(|error| format!("{field}: {error}"))?;
            if amount.is_some_and(|amount| amount < Quantity::ZERO) {
                return Err(format!("{field}: must not be negative"));
            }
        }
        let memory = self.husk.compile_memory.as_deref().and_then(|text| Quantity::parse(text).ok());
        if memory.is_some_and(|memory| memory.value() < MIN_COMPILE_MEMORY) {
            return Err("husk.compileMemory: must be at least 16Mi".into());
        }
        if self.husk.compile_timeout.is_some_and(|span| span.0 < Duration::from_secs(1)) {
            return Err("husk.compileTimeout: must be at least 1s".into());
        }
        let reserves = [("systemReserved", &self.system_reserved), ("kubeReserved", &self.kube_reserved)];
        for (field, list) in reserves {
            for (name, text) in list {
                let amount = Quantity::parse(text).map_err(|error| format!("{field}.{name}: {error}"))?;
                if amount < Quantity::ZERO {
                    return Err(format!("{field}.{name}: must not be negative"));
                }
            }
        }
        if let Some(listen) = self.husk.listen.filter(|listen| !listen.ip().is_loopback()) {
            return Err(format!(
                "husk.listen: {listen} is not a loopback address, and the API has no authentication there: use husk.secureListen"
            ));
        }
        let name = self.husk.node_name.as_deref();
        if let Some(name) = name.filter(|name| !husk_core::names::is_dns_subdomain(name)) {
            return Err(format!("husk.nodeName: `{name}` must be lower case letters, digits, `-` and `.`"));
        }
        Ok(())
    }

    /// Returns warnings about values that are accepted, but can hardly be meant.
    pub(super) fn likely_mistakes(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        let mut sizes = vec![("husk.compiledCodeLimit".to_owned(), self.husk.compiled_code_limit.as_ref())];

        for (field, list) in [("systemReserved", &self.system_reserved), ("kubeReserved", &self.kube_reserved)] {
            for (name, text) in list {
                match name.as_str() {
                    "cpu" | "pid" => {}
                    "memory" | "ephemeral-storage" => sizes.push((format!("{field}.{name}"), Some(text))),
                    // The kubelet rejects these too, but Husk can reserve a part of an extended resource.
                    _ if name.contains('/') => {}
                    _ => warnings.push(format!(
                        "{field}.{name}: unknown resource, so nothing is reserved; use cpu, memory or ephemeral-storage"
                    )),
                }
            }
        }

        let evictions = [
            ("evictionHard", self.eviction_hard.as_ref()),
            ("evictionSoft", Some(&self.eviction_soft)),
            ("evictionMinimumReclaim", Some(&self.eviction_minimum_reclaim)),
        ];
        for (field, list) in evictions {
            sizes.extend(list.into_iter().flatten().map(|(name, text)| (format!("{field}.{name}"), Some(text))));
        }

        // A suffix `m` means thousandths.
        for (field, text) in sizes {
            if let Some(number) = text.and_then(|text| text.strip_suffix('m')) {
                warnings.push(format!("{field}: {number}m is in thousandths of a byte; did you mean {number}Mi?"));
            }
        }
        warnings
    }
}

fn is_plain(path: &Path) -> bool {
    path.is_absolute() && path.components().all(|part| part != Component::ParentDir)
}
