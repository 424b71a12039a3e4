//! A container's view of itself: hostnames, environment and the effects of its security context.

use husk_test_support::husk::{BAD_INPUT, Ended, SUCCEEDED, run_text, start};

/// Returns a pod named `web` in the namespace `edge` that runs a shell script. `spec` and `container` are indented YAML
/// lines that are added to the pod spec and to the container.
fn pod(spec: &str, container: &str, script: &str) -> String {
    let script = serde_json::to_string(script).expect("text");
    format!(
        "apiVersion: v1
kind: Pod
metadata: {{name: web, namespace: edge, labels: {{app: shop}}, annotations: {{team: \"a b\"}}}}
spec:
  restartPolicy: Never
{spec}  containers:
  - name: app
    image: busybox
    command: [sh, -c, {script}]
{container}"
    )
}

/// Asserts that the pod succeeded and returns its container's log.
fn app_log(ended: &Ended) -> Vec<&str> {
    assert_eq!(ended.code, Some(SUCCEEDED), "{} {:?}", ended.stderr, ended.log("app"));
    ended.log("app")
}

// spec: META-01
#[test]
fn hostname_follows_the_pod_spec() {
    let script =
        "hostname; cat /etc/hostname; echo $HOSTNAME; grep -v localhost /etc/hosts | grep $(hostname | cut -d. -f1)";
    // Each case: the spec fields, the expected hostname, and the names in the pod's own line of `/etc/hosts`.
    for (spec, name, host) in [
        ("", "web", "web"),
        ("  hostname: shop\n", "shop", "shop"),
        ("  subdomain: sub\n", "web", "web.sub.edge.svc.cluster.local\tweb"),
        ("  hostname: shop\n  subdomain: sub\n", "shop", "shop.sub.edge.svc.cluster.local\tshop"),
        (
            "  hostname: shop\n  subdomain: sub\n  setHostnameAsFQDN: true\n",
            "shop.sub.edge.svc.cluster.local",
            "shop.sub.edge.svc.cluster.local\tshop",
        ),
        ("  setHostnameAsFQDN: true\n", "web", "web"),
        ("  hostname: shop\n  subdomain: sub\n  hostnameOverride: over.ride\n", "over.ride", "over.ride"),
    ] {
        let ended = run_text(&pod(spec, "", script), &[]);
        let log = app_log(&ended);
        // `hostname`, `/etc/hostname` and `$HOSTNAME` agree. The fourth line is the entry in `/etc/hosts`.
        assert_eq!(log[..3], [name; 3], "{spec}");
        let (ip, rest) = log[3].split_once('\t').expect("an address");
        assert!(ip.starts_with("127.") && rest == host, "{spec}: {log:?}");
    }
    // Validation rejects `hostnameOverride` together with `setHostnameAsFQDN`.
    let ended = run_text(&pod("  hostnameOverride: o\n  setHostnameAsFQDN: true\n", "", script), &[]);
    assert_eq!(ended.code, Some(BAD_INPUT), "{}", ended.stderr);
}

// spec: META-01
#[test]
fn host_aliases_are_in_etc_hosts_and_resolve() {
    let spec =
        "  hostAliases: [{ip: 127.0.0.1, hostnames: [here.local, there.local]}, {ip: 10.1.2.3, hostnames: [far]}]\n";
    let script = "cat /etc/hosts; wget -q -O - http://here.local:8080/ || true; nslookup there.local | tail -1; echo > /etc/hosts; \
                  cat /var/run/secrets/kubernetes.io/serviceaccount/namespace";
    let ended = run_text(&pod(spec, "", script), &[]);
    let log = app_log(&ended);
    let expected = [
        "# Kubernetes-managed hosts file.",
        "127.0.0.1\tlocalhost",
        "::1\tlocalhost ip6-localhost ip6-loopback",
        "fe00::0\tip6-localnet",
        "fe00::0\tip6-mcastprefix",
        "fe00::1\tip6-allnodes",
        "fe00::2\tip6-allrouters",
    ];
    assert_eq!(log[..7], expected);
    // Line 7 is the pod's own entry, whose address varies.
    assert_eq!(
        log[8..12],
        ["", "# Entries added by HostAliases.", "127.0.0.1\there.local\tthere.local", "10.1.2.3\tfar"]
    );
    // The last line is the namespace file of the service account volume.
    assert_eq!(log.last(), Some(&"edge"));

    // Without the automatic mount, that volume is absent.
    let none = pod("  automountServiceAccountToken: false\n", "", "ls /var/run/secrets 2>/dev/null || echo none");
    assert_eq!(app_log(&run_text(&none, &[])), ["none"]);
}

// spec: META-02
// spec: META-03
// spec: META-04
#[test]
fn environment_comes_from_pod_node_and_objects() {
    let objects = "
apiVersion: v1
kind: ConfigMap
metadata: {name: conf, namespace: edge}
data: {A: from-conf, B: b}
---
apiVersion: v1
kind: Secret
metadata: {name: key, namespace: edge}
stringData: {A: from-key, TOKEN: t}
---
";
    let container = "    args: [unused, $(A)-$(NAME)-$$(A)-$(NONE)]
    resources: {limits: {memory: 64Mi}, requests: {cpu: 125m}}
    envFrom:
    - {configMapRef: {name: conf}}
    - {secretRef: {name: key}, prefix: S_}
    - {secretRef: {name: none, optional: true}}
    env:
    - {name: NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
    - {name: NS, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
    - {name: UID_, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}
    - {name: LABEL, valueFrom: {fieldRef: {fieldPath: \"metadata.labels['app']\"}}}
    - {name: NOTE, valueFrom: {fieldRef: {fieldPath: \"metadata.annotations['team']\"}}}
    - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
    - {name: SA, valueFrom: {fieldRef: {fieldPath: spec.serviceAccountName}}}
    - {name: HOST, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
    - {name: IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
    - {name: IPS, valueFrom: {fieldRef: {fieldPath: status.podIPs}}}
    - {name: MEM, valueFrom: {resourceFieldRef: {resource: limits.memory, divisor: 1Mi}}}
    - {name: CPU, valueFrom: {resourceFieldRef: {resource: requests.cpu, divisor: 1m}}}
    - {name: CPUS, valueFrom: {resourceFieldRef: {resource: limits.cpu}}}
    - {name: DISK, valueFrom: {resourceFieldRef: {resource: limits.ephemeral-storage, divisor: 1Mi}}}
    - {name: PAGES, valueFrom: {resourceFieldRef: {resource: requests.hugepages-2Mi}}}
    - {name: TOKEN, valueFrom: {secretKeyRef: {name: key, key: TOKEN}}}
    - {name: NOT, valueFrom: {configMapKeyRef: {name: conf, key: none, optional: true}}}
    - {name: BOTH, value: \"$(TOKEN)/$(B)/$(LATER)/$$(B)\"}
    - {name: A, value: own}
    - {name: LATER, value: l}
";
    let script = "echo $1; env; exit 0";
    let ended = run_text(&format!("{objects}{}", pod("", container, script)), &[]);
    let log = app_log(&ended);
    let value = |name: &str| log.iter().find_map(|line| line.strip_prefix(&format!("{name}=")));
    // In `args`, `$(NAME)` is expanded, `$$` escapes a dollar sign, and an unknown variable is left as it is.
    assert_eq!(log[0], "own-web-$(A)-$(NONE)");
    // `env` overrides `envFrom` (`A`), and a value can refer only to variables defined before it (`BOTH`).
    let expected = [
        ("NAME", "web"),
        ("NS", "edge"),
        ("LABEL", "shop"),
        ("NOTE", "a b"),
        ("NODE", "husk"),
        ("SA", "default"),
        ("MEM", "64"),
        ("CPU", "125"),
        ("PAGES", "0"),
        ("TOKEN", "t"),
        ("B", "b"),
        ("A", "own"),
        ("S_A", "from-key"),
        ("S_TOKEN", "t"),
        ("BOTH", "t/b/$(LATER)/$(B)"),
        ("LATER", "l"),
    ];
    for (name, text) in expected {
        assert_eq!(value(name), Some(text), "{name}");
    }
    let host_ip: std::net::IpAddr = value("HOST").and_then(|ip| ip.parse().ok()).expect("an address");
    std::net::UdpSocket::bind((host_ip, 0)).expect("the address is one of the node's");
    // A missing optional key leaves the variable unset.
    assert_eq!(value("NOT"), None);
    assert_eq!(value("IP"), value("IPS"));
    assert!(value("IP").is_some_and(|ip| ip.starts_with("127.")));
    // The pod's UID is a UUID, which has 36 characters.
    assert_eq!(value("UID_").map(str::len), Some(36));
    let cpus = std::thread::available_parallelism().map_or(1, std::num::NonZero::get).to_string();
    assert_eq!(value("CPUS"), Some(cpus.as_str()), "defaults to the node's CPUs");
    // Without a limit, the value is the node's ephemeral storage, in MiB.
    assert!(value("DISK").and_then(|disk| disk.parse::<u64>().ok()).is_some_and(|disk| disk > 1));
}

// spec: META-04
#[test]
fn missing_reference_fails_before_start() {
    for (container, expected) in [
        ("    env: [{name: A, valueFrom: {secretKeyRef: {name: key, key: a}}}]\n", "\"key\" not found"),
        ("    envFrom: [{configMapRef: {name: conf}}]\n", "\"conf\" not found"),
    ] {
        let ended = run_text(&pod("", container, "true"), &[]);
        assert_eq!(ended.code, Some(BAD_INPUT));
        assert!(ended.stderr.contains(expected), "{}", ended.stderr);
    }
}

#[test]
fn secret_errors_do_not_reveal_values() {
    let secret = "apiVersion: v1\nkind: Secret\nmetadata: {name: key}\ntype: kubernetes.io/dockerconfigjson\n\
                  stringData: {.dockerconfigjson: 'hunter2', 'bad key': hunter2}\n---\n\
                  apiVersion: v1\nkind: Secret\nmetadata: {name: pin}\nstringData: {pin: 12345}\n---\n";
    let ended = run_text(&format!("{secret}{}", pod("", "", "true")), &[]);
    assert_eq!(ended.code, Some(BAD_INPUT));
    assert!(!ended.stderr.contains("hunter2") && !ended.stderr.contains("12345"), "{}", ended.stderr);
    assert!(ended.stderr.contains("stringData[pin]: expected a string"), "{}", ended.stderr);
    assert!(ended.stderr.contains("bad key"), "{}", ended.stderr);
}

// spec: META-06
#[test]
fn read_only_root_rejects_writes() {
    let container =
        "    securityContext: {readOnlyRootFilesystem: true}\n    volumeMounts: [{name: data, mountPath: /data}]\n";
    let script = "for path in /x /tmp/x /etc/hosts /data/x; do (echo x > $path) 2>/dev/null && echo wrote $path; done; cat /etc/hostname";
    let ended = run_text(&pod("  volumes: [{name: data, emptyDir: {}}]\n", container, script), &[]);
    assert_eq!(app_log(&ended), ["wrote /data/x", "web"]);
}

// spec: META-06
#[test]
fn run_as_non_root_rejects_uid_0() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("pod.yaml");
    // Each case: the pod's security context, the container's, and whether the container may start.
    for (pod_context, container_context, starts) in [
        ("{runAsNonRoot: true, runAsUser: 0}", "{}", false),
        ("{runAsNonRoot: true}", "{runAsUser: 0}", false),
        ("{runAsUser: 0}", "{runAsNonRoot: true}", false),
        ("{runAsNonRoot: true, runAsUser: 0}", "{runAsUser: 1000}", true),
        ("{runAsNonRoot: true}", "{}", true),
    ] {
        let spec = format!("  securityContext: {pod_context}\n");
        std::fs::write(&path, pod(&spec, &format!("    securityContext: {container_context}\n"), "echo up"))
            .expect("written");
        let mut run = start(&path, &[]);
        if starts {
            assert_eq!(run.finish().log("app"), ["up"], "{pod_context} {container_context}");
            continue;
        }
        run.wait_for(|o| {
            let waiting = &o["status"]["containerStatuses"][0]["state"]["waiting"];
            let message = waiting["message"].as_str().unwrap_or_default();
            waiting["reason"] == "CreateContainerConfigError"
                && message.starts_with("container's runAsUser breaks non-root policy (pod: \"web_edge(")
                && message.ends_with("container: app)")
        });
        run.interrupt();
        run.finish();
    }
}

// spec: META-06
#[test]
fn dropping_all_capabilities_keeps_volumes_and_output() {
    let script =
        "echo up; echo x > /data/x && cat /data/x; wget -q -O - http://localhost:9/ 2>&1 | grep -c refused; true";
    let spec = "  volumes: [{name: data, emptyDir: {}}]\n";
    let mounts = "    volumeMounts: [{name: data, mountPath: /data}]\n";
    // "Connection refused" shows that the container has network access, because nothing listens on that port.
    for (context, ports, has_network) in [
        ("{}", "", true),
        ("{capabilities: {drop: [ALL]}}", "", false),
        ("{capabilities: {drop: [NET_RAW]}}", "", true),
        ("{capabilities: {drop: [ALL], add: [NET_BIND_SERVICE]}}", "", true),
        ("{capabilities: {drop: [ALL]}}", "    ports: [{containerPort: 8080}]\n", true),
    ] {
        let container = format!("{mounts}{ports}    securityContext: {context}\n");
        let ended = run_text(&pod(spec, &container, script), &[]);
        let log = app_log(&ended);
        assert_eq!(log[..2], ["up", "x"]);
        assert_eq!(log.get(2) == Some(&"1"), has_network, "{context} {ports}: {log:?}");
    }
}
