//! Runs a test in a network namespace of its own, from which no packet can leave.

use std::env;
use std::ffi::OsStr;
use std::process::Command;

use husk_prerequisites::NETWORK_NAMESPACE;

/// The IPv4 address of the node.
pub const NODE: &str = "198.51.100.10";
/// The IPv6 address of the node.
pub const NODE_V6: &str = "2001:db8:1::10";

/// Runs the current test again in a new namespace, unless this process is that run. Returns whether it is.
///
/// Every address in 192.0.2.0/24 and 2001:db8:2::/64 is delivered locally but belongs to no interface, so a server that
/// the test binds there is another machine as far as the agent can tell. Other addresses have no route.
pub fn is_isolated() -> bool {
    is_isolated_after(|| {})
}

/// Like [`is_isolated`], and first calls `prepare` outside the namespace.
pub fn is_isolated_after(prepare: impl FnOnce()) -> bool {
    const ISOLATED: &str = "HUSK_TEST_ISOLATED";
    if env::var_os(ISOLATED).is_some() {
        return true;
    }
    let script = format!(
        "ip link set lo up && ip address add {NODE}/32 dev lo && ip route add local 192.0.2.0/24 dev lo src {NODE} && \
         ip address add {NODE_V6}/128 dev lo && ip route add local 2001:db8:2::/64 dev lo && \
         echo 1 > /proc/sys/net/ipv6/ip_nonlocal_bind && exec \"$0\" \"$@\""
    );
    let in_namespace = |program: &OsStr| {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--net", "sh", "-c", &script]).arg(program);
        command
    };
    if NETWORK_NAMESPACE.check(in_namespace("true".as_ref()).status().is_ok_and(|status| status.success())) {
        // Any build has to happen here, because Cargo cannot download crates inside the namespace.
        crate::husk::command();
        prepare();

        let mut rerun = in_namespace(env::current_exe().expect("tests have a path").as_os_str());
        rerun.args([&test_name(), "--exact"]).env(ISOLATED, "1");
        for (name, _) in env::vars().filter(|(name, _)| name.to_ascii_lowercase().ends_with("_proxy")) {
            rerun.env_remove(name);
        }
        // Standard error is inherited, because it reports missing prerequisites.
        let output = rerun.stderr(std::process::Stdio::inherit()).output().expect("unshare starts");
        let stdout = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && stdout.contains("1 passed"), "{stdout}");
    }
    false
}

/// Returns the name that selects the current test with `--exact`. Call it on the test's own thread.
pub fn test_name() -> String {
    std::thread::current().name().expect("a test's thread has its name").to_owned()
}
