//! Tests of configuration files as kubeadm and editors save them.

use std::path::Path;
use std::time::Duration;

use husk_agent::Configuration;

/// The kubelet configuration in the form that kubeadm generates. kubeadm is under the Apache License 2.0.
const KUBEADM: &str = include_str!("kubeadm.yaml");

fn read(bytes: &[u8]) -> Result<(Configuration, Vec<String>), String> {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, bytes).expect("written");
    let configuration = Configuration::read(file.path()).map_err(|error| error.to_string())?;
    let warnings = configuration.warnings().to_vec();
    Ok((configuration, warnings))
}

#[test]
fn kubeadm_file_gives_one_warning() {
    let (configuration, warnings) = read(KUBEADM.as_bytes()).expect("valid");
    assert_eq!(configuration.static_pod_path.as_deref(), Some(Path::new("/etc/kubernetes/manifests")));
    let expected = "no effect in Husk: authorization, cgroupDriver, clusterDNS, clusterDomain, \
        containerRuntimeEndpoint, cpuManagerReconcilePeriod, healthzBindAddress, healthzPort, httpCheckFrequency, \
        logging, memorySwap, nodeStatusUpdateFrequency, \
        runtimeRequestTimeout, streamingConnectionIdleTimeout, syncFrequency, volumeStatsAggPeriod";
    assert!(matches!(warnings.as_slice(), [only] if only.ends_with(expected)), "{warnings:?}");
}

#[test]
fn kubeadm_zeros_mean_defaults() {
    let (kubeadm, default) = (Configuration::from_yaml(KUBEADM).expect("valid"), Configuration::default());
    assert_eq!((kubeadm.limits(), kubeadm.images()), (default.limits(), default.images()));
    assert_eq!(kubeadm.file_check_frequency, None);

    let own = Configuration::from_yaml("{imageMinimumGCAge: 0s, fileCheckFrequency: 0s}").expect("valid");
    assert_eq!((own.images().minimum_age, own.file_check_frequency), (Duration::ZERO, None));
}

#[test]
fn kubelet_gates_and_signals_are_listed() {
    let extra = "featureGates: {NodeSwap: true, EnvFiles: true}\nimageGCHighThresholdPercent: 100\n\
        evictionHard: {pid.available: 5%, nodefs.available: 0%, memory.available: 1Mi}\n";
    let (configuration, warnings) = read(format!("{KUBEADM}{extra}").as_bytes()).expect("valid");
    assert!(warnings[0].contains("evictionHard.pid.available, featureGates.NodeSwap, health"), "{warnings:?}");
    assert_eq!((configuration.feature_gates.len(), configuration.limits().evictions.thresholds.len()), (1, 1));
}

#[test]
fn misspelt_fields_are_errors() {
    let error = read(format!("{KUBEADM}maxPod: 5\n").as_bytes()).expect_err("a misspelt field");
    assert!(error.contains("line 50: maxPod: unknown field"), "{error}");
}

#[test]
fn other_encodings_are_read() {
    let utf16: Vec<u8> = "\u{feff}maxPods:\t7\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    for file in [&utf16[..], b"# T\xfcr\nmaxPods: 7", b"\xef\xbb\xbf{\"maxPods\": 7}"] {
        assert_eq!(read(file).map(|(read, warnings)| (read.max_pods, warnings)), Ok((Some(7), Vec::new())));
    }
    let (_, warnings) = read(b"staticPodPath: /T\xfcr").expect("valid");
    assert!(warnings[0].contains("line 1: the string contains U+FFFD"), "{warnings:?}");
}

#[test]
fn cluster_fields_are_read() {
    let text = "port: 10260\nnodeLeaseDurationSeconds: 120\nregisterWithTaints: [{key: a, effect: NoSchedule}]\n\
        husk: {cluster: {kubeconfig: /k, metered: true, nodeLabels: {kubernetes.io/os: linux, site: a}}}";
    assert_eq!(read(text.as_bytes()).map(|(_, warnings)| warnings), Ok(Vec::new()));
    let settings = Configuration::from_yaml(text).expect("valid").cluster();
    assert_eq!((settings.port, settings.lease_interval), (Some(10260), Some(Duration::from_secs(30))));
    assert_eq!((settings.kubeconfig, settings.metered, settings.node_labels.len()), (Some("/k".into()), true, 2));

    let kubeadm = Configuration::from_yaml(KUBEADM).expect("valid").cluster();
    assert_eq!(kubeadm.client_ca_file, Some("/etc/kubernetes/pki/ca.crt".into()));
    assert_eq!((kubeadm.rotate_certificates, kubeadm.node_status_report_frequency), (Some(true), None));
}

#[test]
fn invalid_cluster_fields_are_errors() {
    for (text, expected) in [
        ("husk: {cluster: {kubeconfg: /k}}", "husk.cluster.kubeconfg: unknown field"),
        ("husk: {cluster: {nodeLabels: {node-role.kubernetes.io/edge: ''}}}", "use `kubectl label node`"),
        ("husk: {cluster: {nodeLabels: {site: a b}}}", "not a valid label"),
        ("husk: {cluster: {leaseInterval: 1ms}}", "from 250ms to 24h"),
        ("husk: {cluster: {relay: relay.example}}", "HOST:PORT"),
        ("registerWithTaints: [{key: a, effect: Never}]", "`a:Never` is not valid"),
        ("tlsCertFile: /a", "set both or neither"),
        ("address: here", "expected an IP address"),
    ] {
        let error = read(text.as_bytes()).expect_err(text);
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn cluster_field_marks_a_kubelet_file() {
    let (configuration, warnings) =
        read(b"{port: 10260, featureGates: {NodeSwap: true}, imageMinimumGCAge: 0s}").expect("valid");
    assert_eq!(warnings, ["these kubelet fields have no effect in Husk: featureGates.NodeSwap"]);
    assert_eq!(configuration.image_minimum_gc_age, None);
}
