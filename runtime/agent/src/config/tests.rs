use super::*;

#[test]
fn parses_full_configuration() {
    let read = Configuration::from_yaml(
        "apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
staticPodPath: /etc/husk/pods
fileCheckFrequency: 5s
shutdownGracePeriod: 1m30s
shutdownGracePeriodCriticalPods: 10s
maxPods: 20
systemReserved: {memory: 64Mi, cpu: 100m}
kubeReserved: {memory: 32Mi}
crashLoopBackOff: {maxContainerRestartPeriod: 30s}
husk:
  dataDir: /data
  nodeName: gateway-7
  listen: 127.0.0.1:8001
  images: {redis: /usr/share/redis.wasm}
",
    )
    .expect("valid");
    assert_eq!(read.shutdown_grace_period, Some(ConfigDuration(Duration::from_secs(90))));
    assert_eq!(read.reserved()["memory"], Quantity::parse("96Mi").expect("a quantity"));
    assert_eq!(read.husk.node_name.as_deref(), Some("gateway-7"));
    assert_eq!(Configuration::from_yaml("# nothing\n").expect("valid"), Configuration::default());
}

#[test]
fn accepts_sample_configurations() {
    for text in [
        include_str!("../../../../tests/manifests/kubelet/shared-gateway.yaml"),
        include_str!("../../../../tests/manifests/kubelet/small-memory.yaml"),
        include_str!("../../../../tests/manifests/kubelet/solar-powered.yaml"),
        include_str!("../../../../tests/manifests/kubelet/control-loop.yaml"),
    ] {
        let read = Configuration::from_yaml(text).expect(text);
        assert_ne!(read, Configuration::from_yaml("kind: KubeletConfiguration").expect("valid"), "{text}");
    }
}

#[test]
fn memory_qos_needs_configuration_and_feature_gate() {
    let parse = |text: &str| Configuration::from_yaml(text).expect("valid").limits().memory_qos;
    let yaml = include_str!("../../../../tests/manifests/kubelet/small-memory.yaml");
    let expected = MemoryQos { throttling_factor: Some(0.75), reservation: ReservationPolicy::TieredReservation };
    assert_eq!(parse(yaml), expected);
    assert_eq!(parse("maxPods: 5"), MemoryQos::default());
    assert_eq!(parse(&format!("{yaml}\nfeatureGates: {{MemoryQoS: false}}")), MemoryQos::default());
}

#[test]
fn differences_report_changed_and_reloadable_fields() {
    let parse = |text: &str| Configuration::from_yaml(text).expect("valid");
    let before = parse("{maxPods: 5, staticPodPath: /a, husk: {nodeName: a, images: {x: /x.wasm}}}");
    let after = parse("{maxPods: 6, shutdownGracePeriod: 1m, husk: {nodeName: b, images: {x: /y.wasm}}}");
    let named = |list: &[(&str, bool)]| -> Vec<_> {
        list.iter().map(|(n, is_reloadable)| ((*n).to_owned(), *is_reloadable)).collect()
    };
    let mut differences = before.differences(&after);
    differences.sort();
    let expected = [
        ("husk.images", true),
        ("husk.nodeName", false),
        ("maxPods", true),
        ("shutdownGracePeriod", true),
        ("staticPodPath", false),
    ];
    assert_eq!(differences, named(&expected));
    assert_eq!(before.differences(&before), []);
    let mut reloaded = before.clone();
    reloaded.apply_reloadable(&after);
    let need_restart: Vec<_> = differences.into_iter().filter(|(_, takes_effect)| !takes_effect).collect();
    let mut remaining = reloaded.differences(&after);
    remaining.sort();
    assert_eq!(remaining, need_restart);
}

#[test]
fn parses_image_pull_settings() {
    let parse = |text: &str| Configuration::from_yaml(text).expect(text).images().registries.expect("some");
    for (text, parallel) in [
        ("{}", Some(1)),
        ("maxParallelImagePulls: 1", Some(1)),
        ("serializeImagePulls: true", Some(1)),
        ("serializeImagePulls: false", None),
        ("{serializeImagePulls: false, maxParallelImagePulls: 3}", Some(3)),
    ] {
        assert_eq!(parse(text).parallel.map(NonZeroU32::get), parallel, "{text}");
    }
    let text = "husk: {registries: [{host: 'localhost:5000', insecure: true}], registryCredentials: /etc/husk/docker.json, imagePullProgressTimeout: 5s}";
    let registries = parse(text);
    assert!(registries.known[0].insecure && registries.known[0].host == "localhost:5000");
    assert_eq!(registries.credentials.as_deref(), Some(Path::new("/etc/husk/docker.json")));
    assert_eq!(registries.patience, Duration::from_secs(5));
}

/// Guards against renaming a field without updating the list of reloadable fields.
#[test]
fn reloadable_fields_exist() {
    let fields = serde_json::to_value(Configuration::default()).expect("JSON");
    for name in RELOADABLE_FIELDS {
        let known = match name.strip_prefix("husk.") {
            Some(own) => fields["husk"].get(own),
            None => fields.get(name),
        };
        assert!(known.is_some(), "{name}");
    }
}

#[test]
fn feature_gate_reduces_crash_loop_back_off() {
    let parse = |text: &str| Configuration::from_yaml(text).expect("valid").limits().crash_loop;
    assert_eq!(parse("featureGates: {ReduceDefaultCrashLoopBackOffDecay: true}"), BackoffConfig::reduced(None));
    assert_eq!(parse("featureGates: {}"), BackoffConfig::standard(None));
}

#[test]
fn errors_name_the_invalid_field() {
    for (text, expected_error) in [
        ("staticPodPaths: /x", "staticPodPaths"),
        ("kind: Kubelet", "kind: `Kubelet` is not supported"),
        ("shutdownGracePeriod: soon", "`soon` is not a valid duration"),
        ("shutdownGracePeriod: -1s", "must not be negative"),
        ("{shutdownGracePeriod: 1s, shutdownGracePeriodCriticalPods: 2s}", "must not be longer"),
        ("featureGates: {EnvFile: true}", "featureGates.EnvFile: unknown feature gate; did you mean `EnvFiles`?"),
        ("featureGates: {EnvFiles: maybe}", "featureGates"),
        (
            "{featureGates: {KubeletCrashLoopBackOffMax: false}, crashLoopBackOff: {maxContainerRestartPeriod: 2s}}",
            "the feature gate KubeletCrashLoopBackOffMax is off",
        ),
        ("maxPods: 0", "maxPods: must be at least 1"),
        ("systemReserved: {memory: lots}", "systemReserved.memory"),
        ("systemReserved: {cpu: -1}", "systemReserved.cpu: must not be negative"),
        ("crashLoopBackOff: {maxContainerRestartPeriod: 1h}", "from 1s to 300s"),
        ("husk: {listen: '0.0.0.0:80'}", "not a loopback address"),
        ("husk: {listen: 'localhost:8001'}", "such as 127.0.0.1:8001"),
        ("listen: 127.0.0.1:8001", "did you mean `husk.listen`?"),
        ("husk.dataDir: /data", "Indent it under `husk:`"),
        ("otlp: {}", "did you mean `husk.otlp`?"),
        ("husk: {staticPodPath: /pods}", "to the top level"),
        ("husk: {nodeName: Edge_7}", "husk.nodeName"),
        ("husk: {dataDirs: x}", "dataDirs"),
        ("imageGCLowThresholdPercent: 90", "imageGCLowThresholdPercent: 90 must be less than"),
        ("imageMaximumGCAge: 1m", "imageMaximumGCAge"),
        (
            "husk: {requireSignedBundles: true, imageSources: [/media/stick]}",
            "husk.imageSources: provides unsigned images",
        ),
        ("husk: {compiledCodeLimit: much}", "husk.compiledCodeLimit"),
        ("husk: {registries: [{host: 'http://a.b'}]}", "husk.registries[0].host: `http://a.b` is not a valid registry"),
        ("husk: {registries: [{host: a.b, insecur: true}]}", "insecur"),
        ("husk: {imagePullProgressTimeout: 0}", "husk.imagePullProgressTimeout: must be at least 1s"),
        ("{serializeImagePulls: false, maxParallelImagePulls: 0}", "maxParallelImagePulls: 0 must be"),
        ("maxParallelImagePulls: 2", "maxParallelImagePulls: 2 cannot be larger than 1 unless serializeImagePulls"),
        ("memoryThrottlingFactor: 0", "memoryThrottlingFactor: 0 must be greater than 0 and less than or equal to 1.0"),
        ("memoryThrottlingFactor: 1.1", "memoryThrottlingFactor: 1.1 must be greater than 0"),
        ("memoryThrottlingFactor: .nan", "line 1: memoryThrottlingFactor: invalid type"),
        ("memoryReservationPolicy: Some", "memoryReservationPolicy"),
        ("husk: {guestThreads: 0}", "guestThreads"),
        ("husk: {guestOpenFiles: 0}", "guestOpenFiles"),
        ("husk: {compileMemory: 0}", "husk.compileMemory: must be at least 16Mi"),
        ("husk: {compileTimeout: 1ms}", "husk.compileTimeout: must be at least 1s"),
    ] {
        let error = Configuration::from_yaml(text).expect_err(text).to_string();
        assert!(error.contains(expected_error), "{text}: {error}");
    }
}

#[test]
fn rejects_out_of_range_limits() {
    for (text, expected) in [
        ("containerLogMaxSize: 10Gi", "containerLogMaxSize: 10Gi must be from 4Ki to 1Gi"),
        ("husk: {containerLogRate: '0'}", "husk.containerLogRate: 0 must be"),
        ("husk: {guestSocketBuffer: -64Ki}", "husk.guestSocketBuffer: -64Ki must be"),
        ("husk: {guestArgumentsSize: much}", "husk.guestArgumentsSize: "),
    ] {
        let error = Configuration::from_yaml(text).expect_err(text).to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn invalid_network_settings_name_their_field() {
    for (settings, expected) in [
        ("egress: deny", "egress"),
        ("allowedCIDRs: [10.0.0.0/33]", "husk.network.allowedCIDRs: `10.0.0.0/33` is not a valid range"),
        ("serviceCIDR: 127.1.0.0/16", "husk.network.serviceCIDR"),
        ("serviceCIDR: 169.0.0.0/8", "husk.network.serviceCIDR"),
        ("serviceCIDR: 10.0.0.0/30", "husk.network.serviceCIDR"),
        ("serviceCIDR: 'fd00::/108'", "husk.network.serviceCIDR"),
        ("nodeIP: 0.0.0.0", "husk.network.nodeIP"),
        ("httpsProxy: 'socks5://user:secret@proxy'", "husk.network.httpsProxy"),
    ] {
        let error = Configuration::from_yaml(&format!("husk: {{network: {{{settings}}}}}")).expect_err(settings);
        assert!(error.to_string().contains(expected) && !error.to_string().contains("secret"), "{error}");
    }
    let text = "resolvConf: ''\nhusk: {network: {allowedCIDRs: [192.0.2.7, 10.1.2.3/8], httpProxy: ''}}";
    let network = Configuration::from_yaml(text).expect("valid").network();
    assert_eq!(format!("{:?}", network.allowed_cidrs), "[192.0.2.7/32, 10.0.0.0/8]");
    assert_eq!((network.resolv_conf, network.http.proxies.http.as_str()), (None, ""));
}

#[test]
fn fuel_counter_defaults_to_husk() {
    for (text, counter) in [("{}", FuelCounter::Husk), ("husk: {fuelCounter: Wasmtime}", FuelCounter::Wasmtime)] {
        assert_eq!(Configuration::from_yaml(text).expect(text).fuel_counter(), counter);
    }

    let error = Configuration::from_yaml("husk: {fuelCounter: None}").expect_err("unknown").to_string();
    assert!(error.contains("fuelCounter") && error.contains("Wasmtime"), "{error}");
}

#[test]
fn write_budget_must_be_in_range() {
    for (value, is_valid) in [("1Mi", true), ("1Pi", true), ("1Ki", false), ("-1Gi", false), ("lots", false)] {
        let read = Configuration::from_yaml(&format!("husk: {{writesPerDay: {value}}}"));
        assert_eq!(read.is_ok(), is_valid, "{value}");
        assert!(read.err().is_none_or(|error| error.to_string().contains("husk.writesPerDay")));
    }
}

#[test]
fn unserialized_settings_need_a_restart() {
    for (text, field) in [
        ("port: 1", "cluster settings"),
        ("husk: {cluster: {metered: true}}", "cluster settings"),
        ("husk: {logs: {maxFiles: 3}}", "husk.logs"),
        ("husk: {fuelCounter: Wasmtime}", "husk.fuelCounter"),
        ("husk: {writesPerDay: 1Gi}", "husk.writesPerDay"),
        ("husk: {devices: {can.husk.dev/a: {interface: can0}}}", "serial line settings, pin settings or CAN buses"),
    ] {
        let changed = Configuration::from_yaml(text).expect(text);
        let mut running = Configuration::default();
        running.apply_reloadable(&changed);
        assert_eq!(running.differences(&changed), [(field.to_owned(), false)], "{text}");
    }
}

#[test]
fn each_configuration_has_its_own_uplink() {
    let uplink = |text: &str| Configuration::from_yaml(text).expect(text).registry_access().uplink;

    let first = uplink("husk: {network: {httpsProxy: 'http://u:secret@a.example', caFiles: [/ca.pem]}}");
    assert!(first.proxy.as_ref().is_some_and(|proxy| proxy.http == "http://u:secret@a.example"));
    assert_eq!(first.roots, [std::path::Path::new("/ca.pem")]);
    assert!(!first.metered && !format!("{first:?}").contains("secret"));

    let second = uplink("husk: {cluster: {metered: true}}");
    assert!(second.proxy.is_none() && second.is_metered());
}

#[test]
fn likely_mistakes_cause_warnings() {
    for (text, warning) in [
        ("systemReserved: {memroy: 64Mi}", "systemReserved.memroy: unknown resource"),
        ("kubeReserved: {memory: 64m}", "kubeReserved.memory: 64m is in thousandths of a byte; did you mean 64Mi?"),
        ("evictionHard: {memory.available: 100m}", "evictionHard.memory.available: 100m is in thousandths"),
    ] {
        let read = Configuration::from_yaml(text).expect(text);
        assert!(matches!(read.warnings(), [only] if only.starts_with(warning)), "{:?}", read.warnings());
    }

    let sound = "systemReserved: {cpu: 100m, memory: 64Mi, ephemeral-storage: 1G, pid: '100'}";
    assert_eq!(Configuration::from_yaml(sound).expect("valid").warnings(), [""; 0]);
}
