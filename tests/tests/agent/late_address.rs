//! The API is served at an address that the machine gets only after the agent has started.

use std::process::Command;

use husk_prerequisites::find_program;
use husk_test_support::namespace::is_isolated;
use husk_test_support::world::World;

/// Starts an agent that listens at `host`, then adds the address to the loopback interface and lists the nodes there.
fn check(host: &str, ip_arguments: &[&str]) {
    let mut world = World::without_agent(&[]);
    let [credentials, kubeconfig] = ["credentials", "kubeconfig"].map(|name| world.path(name).display().to_string());
    let server = format!("https://{host}:6443");
    let text = world.husk_stdout(&["kubeconfig", "--credentials", &credentials, "--server", &server]);
    std::fs::write(&kubeconfig, text).expect("written");
    world.configure(&format!("husk: {{secureListen: '{host}:6443', credentialsPath: '{credentials}'}}"));
    world.start();
    world.until("the warning", |world| world.log().contains("no interface has the address").then_some(()));

    let mut ip = Command::new(find_program("ip").expect("the namespace was set up with it"));
    assert!(ip.args(["address", "add", "dev", "lo"]).args(ip_arguments).status().expect("ip starts").success());
    world.until("the Node", |world| {
        let output = world.husk(&["get", "nodes", "--kubeconfig", &kubeconfig]).output().expect("husk starts");
        String::from_utf8_lossy(&output.stdout).contains("edge-7").then_some(())
    });
}

#[test]
fn api_is_served_at_a_late_address() {
    if is_isolated() {
        // The namespace starts with this setting on, which lets any socket bind an absent address.
        std::fs::write("/proc/sys/net/ipv6/ip_nonlocal_bind", "0").expect("written");
        check("10.9.0.7", &["10.9.0.7/32"]);
        check("[fd00::7]", &["fd00::7/128", "nodad"]);
    }
}
