//! An agent that serves TLS, and a kubeconfig for it.

use std::ffi::OsStr;
use std::process::{Command, Stdio};

use husk_test_support::namespace::is_isolated;
use husk_test_support::world::World;

/// Address of the listener without authentication.
pub(crate) const PLAIN: &str = "127.0.0.1:8001";
/// Address of the listener that requires a token.
const SECURE: &str = "127.0.0.1:6443";

/// Starts an agent, or returns `None` in the process that is not isolated.
pub(crate) fn start() -> Option<World> {
    if !is_isolated() {
        return None;
    }
    let mut world = World::without_agent(&[]);
    let mut kubeconfig = world.husk(&["kubeconfig", "--server", &format!("https://{SECURE}"), "--user", "ada"]);
    let text = stdout(kubeconfig.arg("--credentials").arg(world.path("credentials")));
    std::fs::write(world.path("kubeconfig"), text).expect("written");
    std::fs::create_dir(world.path("home")).expect("a directory");
    world.configure(&format!(
        "resolvConf: {}\nhusk: {{listen: '{PLAIN}', secureListen: '{SECURE}', credentialsPath: {}}}",
        world.path("resolv.conf").display(),
        world.path("credentials").display(),
    ));
    world.start();
    world.seed_code_cache();
    Some(world)
}

/// Returns a command with the agent's kubeconfig, and with none of the user's settings.
pub(crate) fn client(world: &World, program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.env_clear().env("PATH", "/usr/bin:/bin").env("LANG", "C.UTF-8").env("USER", "ada");
    command.env("HOME", world.path("home")).env("KUBECONFIG", world.path("kubeconfig"));
    command.current_dir(world.path("home")).stdin(Stdio::null());
    command
}

/// Runs a command that must succeed, and returns its standard output.
#[track_caller]
pub(crate) fn stdout(command: &mut Command) -> String {
    let output = command.output().expect("the program starts");
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    assert!(output.status.success(), "{command:?}:\n{stdout}{stderr}");
    stdout
}
