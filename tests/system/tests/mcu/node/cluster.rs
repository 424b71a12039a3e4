//! A board as a node of a real cluster.

use husk_control_plane::{ControlPlane, Options, wait_for};
use husk_test_support::husk::root;
use husk_test_support::namespace::{self, is_isolated};
use husk_test_support::world::is_ready;
use serde_json::{Value, json};

use super::rig::{NODE, PODS, Rig, actor, condition, instance};
use crate::mcu::board::{Board, Sleep, board_type};

#[test]
fn joined_gateway_presents_its_board() {
    if !is_isolated() {
        return;
    }
    let options = Options { address: Some(namespace::NODE.into()), ..Options::default() };
    let Some(plane) = ControlPlane::try_start(options) else { return };
    let kubectl = |line: &str| {
        let output = plane.kubectl().current_dir(root()).args(line.split(' ')).output().expect("kubectl starts");
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    };
    kubectl("apply -f deploy");

    let (board, id) = Board::with_identity("");
    let cluster = json!({"bootstrapKubeconfig": plane.bootstrap_kubeconfig_via(&plane.server())});
    // The API server does not proxy to a node with a loopback address.
    let network = json!({"nodeIP": namespace::NODE});
    let settings = format!("microcontrollers: {}, cluster: {cluster}, network: {network}", board.settings());
    let mut rig = Rig::connect(board, &settings);

    let node = wait_for("the Node", || Some(plane.request("GET", NODE, None).1).filter(is_ready));
    assert_eq!(node["status"]["nodeInfo"]["systemUUID"], id);
    assert_eq!(node["status"]["capacity"]["pods"], board_type().pods.to_string());
    assert_eq!(node["status"]["allocatable"]["i2c.husk.dev/bus0"], "1");
    assert_eq!(node["metadata"]["labels"]["husk.dev/gateway"], "edge-7");
    wait_for("the lease", || kubectl("get lease -n kube-node-lease chip -o name").ends_with("/chip\n").then_some(()));
    let own = rig.gateway.data.join("boards/chip/cluster/kubeconfig");
    let identity = kubectl(&format!("--kubeconfig {} auth whoami", own.display()));
    assert!(identity.contains("system:node:chip"), "{identity}");

    let mut spec = actor("lines=2 wait");
    spec["runtimeClassName"] = "husk-mcu".into();
    spec["tolerations"] = json!([{"operator": "Exists"}]);
    let labels = json!({"app": "web"});
    let set = json!({"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": spec}});
    plane.create("/apis/apps/v1/namespaces/default/daemonsets", &json!({"metadata": {"name": "web"}, "spec": set}));

    let find = |predicate: &dyn Fn(&Value) -> bool| {
        let mut pods = plane.get(PODS)["items"].as_array().cloned().unwrap_or_default().into_iter();
        pods.find(|pod| pod["spec"]["nodeName"] == "chip" && predicate(pod))
    };
    let pod = wait_for("the pod", || find(&is_ready));
    let name = pod["metadata"]["name"].as_str().expect("a name");
    wait_for("the log", || (kubectl(&format!("logs {name}")) == "line 1\nline 2\n").then_some(()));
    wait_for("the event", || kubectl(&format!("describe pod {name}")).contains("Started").then_some(()));
    let metrics = format!("get --raw {NODE}/proxy/metrics/resource");
    wait_for("the usage", || {
        kubectl(&metrics).contains(&format!("container=\"app\",namespace=\"default\",pod=\"{name}\"")).then_some(())
    });
    assert_eq!(condition(&node, "LineNoisy")["status"], "False");

    rig.gateway.kill();
    rig.start_gateway();
    assert_eq!(instance(&rig.pod(name))[1], instance(&pod)[1]);

    rig.board.cut_power();
    wait_for("the Node to fail", || (!is_ready(&plane.get(NODE))).then_some(()));
    assert!(is_ready(&plane.get("/api/v1/nodes/edge-7")));
    rig.board.switch_on(Sleep::Real);
    let restored = wait_for("the restart", || find(&|pod| is_ready(pod) && super::rig::app(pod)["restartCount"] == 1));
    assert_eq!(restored["metadata"]["uid"], pod["metadata"]["uid"]);
    wait_for("the boot", || kubectl("get events").contains("reset pin (boot 2)").then_some(()));

    kubectl("delete daemonset web");
    wait_for("the deletion", || find(&|_| true).is_none().then_some(()));
    rig.gateway.kill();
    assert_eq!(rig.board.residents(), []);
}
