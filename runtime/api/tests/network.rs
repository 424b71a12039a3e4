//! Network objects in manifests: decoding, defaults, validation and allocation.

use husk_api::k8s::{Service, ServiceSpec};
use husk_api::{
    DEFAULT_SERVICE_RANGE, Gates, NetworkObjects, check, check_for_agent, check_manifest, check_with_others, decode,
};

const POD: &str = "apiVersion: v1\nkind: Pod\nmetadata: {name: web}\nspec: {containers: [{name: c, image: i}]}\n---\n";

fn manifest(kind: &str, name: &str, rest: &str) -> String {
    let version = match kind {
        "EndpointSlice" => "discovery.k8s.io/v1",
        "NetworkPolicy" => "networking.k8s.io/v1",
        _ => "v1",
    };
    format!("{{apiVersion: {version}, kind: {kind}, metadata: {{name: {name}}}, {rest}}}\n")
}

fn service(name: &str, spec: &str) -> String {
    manifest("Service", name, &format!("spec: {{{spec}}}"))
}

fn objects(files: &[String]) -> NetworkObjects {
    let mut all = NetworkObjects::default();
    for text in files {
        let (decoded, objects) = check_manifest(text, "a.yaml");
        assert_eq!(decoded.errors, []);
        all.extend(objects);
    }
    all
}

fn spec(service: &Service) -> &ServiceSpec {
    service.spec.as_ref().unwrap()
}

fn node_ports(service: &Service) -> Vec<Option<i32>> {
    spec(service).ports.iter().flatten().map(|port| port.node_port).collect()
}

/// Asserts that each manifest has exactly one error, which contains the expected text.
#[track_caller]
fn assert_errors(table: &[(&str, &str)], manifest: impl Fn(&str) -> String) {
    for (input, expected) in table {
        let errors: Vec<String> = check(&manifest(input), "a.yaml").errors.iter().map(ToString::to_string).collect();
        assert!(matches!(errors.as_slice(), [only] if only.contains(expected)), "{input}: {errors:#?}");
    }
}

#[test]
fn list_items_are_defaulted() {
    let items = [
        service("web", "ports: [{port: 80}]"),
        manifest("Endpoints", "web", "subsets: [{addresses: [{ip: 192.0.2.1}], ports: [{port: 80}]}]"),
        manifest("EndpointSlice", "web", "addressType: IPv4, ports: [{port: 80}]"),
        manifest("NetworkPolicy", "web", "spec: {egress: [{ports: [{port: 53}]}]}"),
    ];
    let objects = objects(&[format!("{{apiVersion: v1, kind: List, items: [{}]}}", items.join(","))]);
    assert_eq!(objects.services[0].metadata.namespace.as_deref(), Some("default"));
    let expected = serde_json::json!({
        "type": "ClusterIP", "sessionAffinity": "None", "internalTrafficPolicy": "Cluster",
        "ipFamilies": ["IPv4"], "ipFamilyPolicy": "SingleStack",
        "ports": [{"port": 80, "targetPort": 80, "protocol": "TCP"}],
    });
    assert_eq!(serde_json::json!(spec(&objects.services[0])), expected);
    assert_eq!(serde_json::json!(objects.endpoints[0])["subsets"][0]["ports"][0]["protocol"], "TCP");
    assert_eq!(serde_json::json!(objects.endpoint_slices[0])["ports"][0]["name"], "");
    let expected = serde_json::json!({
        "podSelector": {}, "policyTypes": ["Ingress", "Egress"],
        "egress": [{"ports": [{"port": 53, "protocol": "TCP"}]}],
    });
    assert_eq!(serde_json::json!(objects.policies[0].spec), expected);
}

#[test]
fn each_reader_accepts_a_service() {
    let text = POD.to_owned() + &service("web", "ports: [{port: 80}]");
    for decoded in [decode(&text, "a.yaml"), check(&text, "a.yaml"), check_with_others(&text, "a.yaml")] {
        assert_eq!((decoded.documents.len(), decoded.errors, decoded.warnings), (1, vec![], vec![]));
    }
    let invalid = POD.to_owned() + &service("web", "bogus: 1");
    assert_eq!(check_with_others(&invalid, "a.yaml").errors, []);
    let decoded = check_for_agent(&invalid, "a.yaml", &Gates::default());
    assert_eq!((decoded.documents.len(), decoded.errors), (1, vec![]));
    let warning = decoded.warnings[0].to_string();
    assert!(warning.contains("line 6: Service \"web\" is skipped") && warning.contains("through the API"), "{warning}");
}

#[test]
fn errors_have_line_numbers() {
    let text =
        "apiVersion: v1\nkind: Service\nmetadata: {name: web}\nspec:\n  selecter: {}\n  ports:\n  - port: 0x10000\n";
    let (decoded, objects) = check_manifest(text, "a.yaml");
    let found: Vec<_> = decoded.errors.iter().map(|error| (error.line, error.path.as_str())).collect();
    let expected = [(Some(5), "spec.selecter"), (Some(7), "spec.ports[0].port"), (Some(7), "spec.ports[0].targetPort")];
    assert_eq!((found.as_slice(), objects.services.len()), (&expected[..], 0));
    let twice = [service("web", "clusterIP: None"), service("web", "clusterIP: None")].join("---\n");
    assert!(check(&twice, "a.yaml").errors[0].message.contains("already defined at line 1"));
}

#[test]
fn sctp_is_accepted_with_a_warning() {
    let decoded = check(&service("web", "ports: [{port: 80, protocol: SCTP}]"), "a.yaml");
    assert_eq!((decoded.errors, decoded.warnings[0].path.as_str()), (vec![], "spec.ports[0].protocol"));
}

#[test]
fn invalid_services_are_rejected() {
    let with_a_port = [
        ("type: Bogus", "spec.type: Unsupported value"),
        ("clusterIP: 10.96.0.256", "spec.clusterIPs[0]: Invalid value: must be a valid IP address"),
        ("clusterIP: '2001:db8::1'", "IPv6 is not configured on this cluster"),
        ("clusterIP: 10.96.0.9, clusterIPs: [10.96.0.9, 10.96.0.8], ipFamilyPolicy: PreferDualStack", "each IP family"),
        ("clusterIP: '2001:db8::1', ipFamilies: [IPv6]", "spec.ipFamilies[0]: Invalid value"),
        ("clusterIPs: [10.96.0.9]", "must be empty when `clusterIP` is not specified"),
        ("type: NodePort, clusterIP: None", "may not be set to 'None' for NodePort services"),
        ("ipFamilies: [IPv6]", "spec.ipFamilies[0]: Invalid value \"IPv6\": not configured on this cluster"),
        ("ipFamilyPolicy: RequireDualStack", "this cluster is not configured for dual-stack services"),
        ("type: ExternalName", "spec.externalName: Required value"),
        ("type: ExternalName, externalName: a.b., clusterIP: None", "may not be set for ExternalName services"),
        ("externalIPs: [127.0.0.1]", "may not be in the loopback range"),
        ("externalTrafficPolicy: Local", "may only be set for externally-accessible services"),
        ("healthCheckNodePort: 30001", "spec.healthCheckNodePort: Invalid value"),
        ("loadBalancerClass: a/b/c", "may only be used when `type` is 'LoadBalancer'"),
        ("type: LoadBalancer, loadBalancerSourceRanges: [10.0.0.1]", "must be a valid CIDR value"),
        ("sessionAffinity: ClientIP, sessionAffinityConfig: {clientIP: {timeoutSeconds: 0}}", "greater than 0"),
        ("selector: {a: 'b c'}", "spec.selector: Invalid value"),
    ];
    assert_errors(&with_a_port, |spec| service("web", &format!("ports: [{{port: 80}}], {spec}")));
    let ports = [
        ("", "spec.ports: Required value"),
        ("{port: 80}, {name: b, port: 81}", "spec.ports[0].name: Required value"),
        ("{name: a, port: 80}, {name: a, port: 81}", "spec.ports[1].name: Duplicate value"),
        ("{name: a, port: 80}, {name: b, port: 80}", "spec.ports[1]: Duplicate value"),
        ("{port: 80, nodePort: 30000}", "may not be used when `type` is 'ClusterIP'"),
        ("{port: 80, targetPort: '80'}", "must contain at least one letter"),
        ("{port: 80, protocol: tcp}", "spec.ports[0].protocol: Unsupported value"),
        ("{port: eighty}", "expected an integer"),
    ];
    assert_errors(&ports, |ports| service("web", &format!("ports: [{ports}]")));
    assert_errors(&[("a.b", "must not contain dots")], |name| service(name, "clusterIP: None"));
}

#[test]
fn cluster_ips_must_agree_with_families() {
    let table = [
        ("clusterIP: 10.96.0.9, ipFamilies: [IPv6]", "expected an IPv6 value as indicated by `ipFamilies[0]`"),
        ("clusterIP: 10.96.0.9, clusterIPs: [10.96.0.9, '2001:db8::1']", "when multiple cluster IPs are specified"),
    ];
    for (spec, expected) in table {
        let errors = check(&service("web", &format!("ports: [{{port: 80}}], {spec}")), "a.yaml").errors;
        assert!(errors.iter().any(|error| error.message.contains(expected)), "{spec}: {errors:#?}");
    }
}

#[test]
fn invalid_service_annotations_are_rejected() {
    let annotated = |annotations: &str, spec| service(&format!("web, annotations: {{{annotations}}}"), spec);
    let topology = "service.kubernetes.io/topology-mode: Auto, service.kubernetes.io/topology-aware-hints: Disabled";
    let ranges = "service.beta.kubernetes.io/load-balancer-source-ranges: '10.0.0.0/8, 192.0.2.0/24'";
    let table = [(topology, "when both are specified"), (ranges, "may only be used when `type` is 'LoadBalancer'")];
    assert_errors(&table, |annotations| annotated(annotations, "ports: [{port: 80}]"));
    let balanced = |annotations: &str| annotated(annotations, "type: LoadBalancer, ports: [{port: 80}]");
    assert_eq!(check(&balanced(ranges), "a.yaml").errors, []);
    assert_errors(&[(&ranges.replace("/24", ""), "must be a valid CIDR value")], balanced);
}

#[test]
fn invalid_endpoints_are_rejected() {
    let addresses = [
        ("127.1.0.1", "loopback range"),
        ("169.254.0.9", "link-local range"),
        ("224.0.0.9", "link-local multicast range"),
        ("0.0.0.0", "may not be unspecified"),
        ("'::ffff:127.0.0.1'", "IPv4"),
        ("host", "must be a valid IP address"),
    ];
    assert_errors(&addresses, |ip| manifest("Endpoints", "a", &format!("subsets: [{{addresses: [{{ip: {ip}}}]}}]")));
    assert_errors(&addresses, |ip| {
        manifest("EndpointSlice", "a", &format!("addressType: IPv4, endpoints: [{{addresses: [{ip}]}}]"))
    });
    assert_errors(&[("subsets: [{}]", "must specify `addresses`")], |rest| manifest("Endpoints", "a", rest));
    let slices = [
        ("endpoints: []", "addressType: Required value"),
        ("addressType: IPv4, endpoints: [{}]", "must contain at least 1 address"),
        ("addressType: IPv6, endpoints: [{addresses: [192.0.2.1]}]", "endpoints[0].addresses: Invalid value"),
        ("addressType: IPv6, endpoints: [{addresses: ['2001:DB8::1']}]", "must be in canonical form (\"2001:db8::1\")"),
        ("addressType: FQDN, endpoints: [{addresses: ['']}]", "endpoints[0].addresses[0]: Required value"),
        ("addressType: FQDN, endpoints: [{addresses: [A]}]", "a lowercase RFC 1123 subdomain"),
        ("addressType: FQDN, endpoints: [{addresses: [a.]}]", "at least two segments"),
        ("addressType: IPv4, ports: [{port: 1}, {port: 2}]", "ports[1].name: Duplicate value"),
    ];
    assert_errors(&slices, |rest| manifest("EndpointSlice", "a", rest));
}

#[test]
fn invalid_policies_are_rejected() {
    let rules = [
        ("from: [{}]", "spec.ingress[0].from[0]: Required value: must specify a peer"),
        ("from: [{podSelector: {}, ipBlock: {cidr: 10.0.0.0/8}}]", "may not specify both ipBlock and another peer"),
        ("from: [{ipBlock: {cidr: 10.0.0.1/8}}]", "must not have bits set beyond the prefix length"),
        ("from: [{ipBlock: {cidr: 10.0.0.0/8, except: [10.0.0.0/8]}}]", "must be a strict subset of `cidr`"),
        ("from: [{podSelector: {matchExpressions: [{key: a, operator: In}]}}]", "matchExpressions[0].values"),
        ("from: [{ipBlock: {cidr: 10.0.0.0/08}}]", "must not have leading 0s in IP or prefix length"),
        ("ports: [{protocol: tcp}]", "supported values: \"TCP\", \"UDP\", \"SCTP\""),
        ("ports: [{port: 80, endPort: 79}]", "must be greater than or equal to `port`"),
        ("ports: [{port: http, endPort: 90}]", "may not be specified when `port` is non-numeric"),
    ];
    assert_errors(&rules, |rule| manifest("NetworkPolicy", "a", &format!("spec: {{ingress: [{{{rule}}}]}}")));
}

#[test]
fn allocation_fills_a_small_range() {
    // The range has six usable addresses. The last Service requests the one that would otherwise be allocated first.
    let mut files: Vec<String> = ["a", "b", "c", "d"].map(|name| service(name, "ports: [{port: 80}]")).into();
    files.push(service("e", "clusterIP: 10.0.0.2, ports: [{port: 80}]"));
    let (mut all, range) = (objects(&files), "10.0.0.0/29".parse().unwrap());
    all.allocate(range).unwrap();
    let ips: Vec<_> = all.services.iter().map(|service| spec(service).cluster_ip.clone().unwrap()).collect();
    assert_eq!(ips, [3, 4, 5, 6, 2, 1].map(|last| format!("10.0.0.{last}")));
    assert_eq!(all.services[5].metadata.name.as_deref(), Some("kubernetes"));
    files.push(service("f", "ports: [{port: 80}]"));
    let expected =
        "Service default/f: failed to allocate a serviceIP: range is full; remove a Service or use a larger range";
    assert_eq!(objects(&files).allocate(range).unwrap_err().to_string(), expected);
    for range in ["10.0.0.0/31", "255.255.255.255/32"] {
        assert!(NetworkObjects::default().allocate(range.parse().unwrap()).is_err(), "{range}");
    }
    NetworkObjects::default().allocate("0.0.0.0/0".parse().unwrap()).unwrap();
}

#[test]
fn node_ports_follow_the_type() {
    let ports = "ports: [{name: t, port: 53}, {name: u, port: 53, protocol: UDP}, {name: h, port: 80}]";
    let mut all = objects(&[
        service("a", &format!("type: NodePort, {ports}")),
        service("b", &format!("type: LoadBalancer, allocateLoadBalancerNodePorts: false, {ports}")),
        service("c", "type: LoadBalancer, externalTrafficPolicy: Local, ports: [{port: 80}]"),
    ]);
    all.allocate(DEFAULT_SERVICE_RANGE).unwrap();
    let [tcp, udp, http] = node_ports(&all.services[0])[..] else { panic!("three ports") };
    assert!(tcp == udp && tcp != http && (30086..=32767).contains(&tcp.unwrap()));
    assert_eq!(node_ports(&all.services[1]), [None; 3]);
    let health_check = spec(&all.services[2]).health_check_node_port;
    assert!(health_check.is_some() && health_check != node_ports(&all.services[2])[0]);
}

#[test]
fn conflicts_name_the_service() {
    let node_port = |name, port| service(name, &format!("type: NodePort, ports: [{{port: 80, nodePort: {port}}}]"));
    let cluster_ip = |name, ip| service(name, &format!("clusterIP: {ip}, ports: [{{port: 80}}]"));
    let too_many: Vec<String> = (1..=2769).map(|port| format!("{{name: p{port}, port: {port}}}")).collect();
    let table = [
        (vec![node_port("a", 30000), node_port("b", 30000)], "provided port is already allocated"),
        (vec![node_port("a", -1)], "The range of valid ports is 30000-32767"),
        (vec![cluster_ip("a", "10.96.0.1")], "provided IP is already allocated"),
        (vec![cluster_ip("a", "10.96.0.0")], "The range of valid IPs is 10.96.0.0/12"),
        (vec![node_port("a", 30000), node_port("a", 30001)], "the name is defined twice"),
        (vec![service("a", &format!("type: NodePort, ports: [{}]", too_many.join(",")))], "nodePort: range is full"),
    ];
    for (files, expected) in table {
        let error = objects(&files).allocate(DEFAULT_SERVICE_RANGE).unwrap_err().to_string();
        assert!(error.starts_with("Service default/a: ") && error.contains(expected), "{error}");
    }
}

#[test]
fn shared_address_is_free_after_its_last_release() {
    let mut service = objects(&[service("a", "clusterIP: 10.96.0.9, ports: [{port: 80}]")]).services.remove(0);
    let mut allocator = husk_api::ServiceAllocator::new(husk_api::DEFAULT_SERVICE_RANGE);
    allocator.reserve(&service);
    allocator.reserve(&service);

    for is_free in [false, true] {
        allocator.release(&service);
        assert_eq!(allocator.allocate(&mut service, None).is_ok(), is_free);
    }
}
