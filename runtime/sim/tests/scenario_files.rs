//! Tests of scenario files as people write and save them.

use husk_sim::scenario::{Scenario, Subject, What};

fn read(bytes: &[u8]) -> anyhow::Result<(Scenario, Vec<String>)> {
    let manifest = "{apiVersion: v1, kind: Pod, metadata: {name: 'no'}, spec: {containers: [{name: 'y', image: i}]}}";
    let pod = husk_api::pod_of(&husk_api::decode(manifest, "pod").documents[0].object).expect("a pod");
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, bytes).expect("written");
    Scenario::read_with_warnings(
        file.path(),
        &Subject::from_pods([(husk_api::core_meta(&pod), husk_api::core_spec(&pod))]),
    )
}

#[test]
fn manifest_grammar_and_encodings_apply() {
    let text = "containers:\r\n  y:\r\n    runs:\t[\r\n      {for: 1s, message: \"it\\'s\"}#note\r\n    ]\r\n";
    let utf16: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for file in [utf16, [b"# T\xfcr\n", text.as_bytes()].concat()] {
        let (scenario, warnings) = read(&file).expect("valid");
        assert_eq!((scenario.containers["y"].runs[0].message.as_str(), warnings.len()), ("it's", 0));
    }
}

#[test]
fn unquoted_scalars_take_the_field_type() {
    let text = "node: {cordoned: yes}\nfacts:\n- {at: 1, what: {exit: {pod: no, container: y}}}\n\
        - {at: 2, what: {node: {allocatable: {cpu: 1}, taints: }}}\n- {at: 3, what: {update: {pod: no, change: {ungate: }}}}";
    let (scenario, _) = read(text.as_bytes()).expect("valid");
    assert!(scenario.node.cordoned);
    assert_eq!((scenario.facts[0].what.pod(), scenario.facts[0].what.container()), (Some("no"), Some("y")));
    let What::Node(node) = &scenario.facts[1].what else { panic!("{scenario:?}") };
    assert_eq!(node.allocatable.as_ref().expect("amounts").0["cpu"], "1");
}

#[test]
fn problems_give_their_line() {
    let error = read(b"facts:\n- at: 1s\n  what:\n    sleep:\n      takes: soon\n").expect_err("a bad duration");
    assert!(format!("{error:#}").contains("line 5: facts[0].what.sleep.takes: `soon`"), "{error:#}");
    let (_, warnings) = read(b"until: 1m\n<<: {until: 2m}\n").expect("valid");
    assert!(warnings[0].contains("line 2: until: kubectl replaces"), "{warnings:?}");
}

#[test]
fn scalars_keep_their_text() {
    let manifest =
        "{apiVersion: v1, kind: Pod, metadata: {name: '007'}, spec: {containers: [{name: '1e3', image: i}]}}";
    let pod = husk_api::pod_of(&husk_api::decode(manifest, "pod").documents[0].object).expect("a pod");
    let pods = Subject::from_pods([(husk_api::core_meta(&pod), husk_api::core_spec(&pod))]);
    let text = "pods: {007: {containers: {1e3: {runs: [{for: 1.50, exit: \"1\", message: 1.10}]}}}}";
    let scenario = Scenario::parse(text, &pods).expect("valid");
    let run = &scenario.pods["007"].containers["1e3"].runs[0];
    assert_eq!((run.exit, run.message.as_str(), run.duration), (Some(1), "1.10", "1500ms".parse().ok()));
}

#[test]
fn tags_select_variants() {
    for (tagged, plain) in [
        ("!delete {pod: no}", "{delete: {pod: no}}"),
        ("!node\n    cordoned: 'true'", "{node: {cordoned: true}}"),
        ("!update {pod: no, change: !ungate {}}", "{update: {pod: no, change: {ungate: {}}}}"),
        ("!restart\n    after: !Reboot\n    takes: 1s", "{restart: {after: Reboot, takes: 1s}}"),
    ] {
        let fact = |what: &str| read(format!("facts:\n- at: 1s\n  what: {what}\n").as_bytes()).expect(what);
        assert_eq!(fact(tagged), fact(plain));
    }
}
