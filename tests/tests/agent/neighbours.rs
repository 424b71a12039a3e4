//! Good and bad neighbours beside a Guaranteed service, on a simulated small machine.

use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;
use std::{fs, thread};

use husk_prerequisites::MOUNTS;
use husk_test_support::client::{Response, send_request};
use husk_test_support::husk::command;
use husk_test_support::site::pod;
use husk_test_support::small_machine::SmallMachine;
use husk_test_support::wait;
use husk_test_support::world::{World, compiled_shell};
use husk_tests::neighbours::{self, EACH_KIND_FIRST, Mix, Node, SETTINGS};
use serde_json::Value;

use crate::agent::compilations::costly_image;
use crate::soak::fuse::{self, Share};
use crate::soak::site::FUSE;

const DISK_MIB: u32 = 48;
/// Number of mixes that run at once. They mostly wait.
const JOBS: usize = 3;

/// An agent and its surroundings. The fields are dropped in this order, because a hung agent cannot exit.
struct SmallNode {
    share: Share,
    _machine: SmallMachine,
    world: World,
}

impl SmallNode {
    fn start(mix: &Mix) -> Option<Self> {
        // The machine has too little memory for the compiler.
        compiled_shell();

        let mut world = World::without_agent(&[]);
        let code = Vec::from_iter(mix.guests().into_iter().map(|guest| compile(&world, guest)));
        let machine = MOUNTS.check_some(SmallMachine::enter(&world.data, DISK_MIB))?;
        let share = FUSE.check(Path::new(fuse::DEVICE).exists()).then(|| Share::mount(&world.path("share")))?;

        world.wrapper = &["prlimit", "--nofile=1024"];
        world.configure(&format!("{}\n{SETTINGS}\nresolvConf: ''", SmallMachine::reservation()));
        world.start();
        world.seed_code_cache();
        for code in code {
            fs::copy(code.path(), world.data.join("modules").join(code.file_name())).expect("copied");
        }
        machine.charge_with_children(world.pid());
        Some(Self { share, _machine: machine, world })
    }
}

/// Compiles a guest, and returns its file in a code cache.
fn compile(world: &World, guest: &str) -> fs::DirEntry {
    let manifest = world.path("guest.yaml");
    fs::write(&manifest, pod(guest, guest, "restartPolicy: Never", &format!("image: {guest}"))).expect("written");

    // Without arguments, some guests fail.
    let output = command().arg("run").arg(manifest).env("HUSK_CACHE", world.path(guest)).output().expect("husk starts");
    let code = world.path(guest).read_dir().expect("a directory").flatten().next();
    code.unwrap_or_else(|| panic!("no code: {output:?}"))
}

impl Node for SmallNode {
    const TIMEOUT: Duration = wait::TIMEOUT;
    const MIN_CHARGED: f64 = 0.8;

    fn send(&self, method: &str, path: &str, body: Option<&Value>) -> Option<Response> {
        send_request(&self.world.path("husk.sock"), method, path, body)
    }

    fn share(&self) -> String {
        self.world.path("share").display().to_string()
    }

    fn hang_share(&self) {
        self.share.hang();
    }

    fn costly_image(&self) -> String {
        costly_image(&self.world, 100_000, 5000).display().to_string()
    }
}

#[test]
fn service_survives_four_neighbours() {
    assert!(passes(&Mix::parse("tmpfs,users+limits,hungvolume,leak")));
}

#[test]
fn good_neighbours_finish_on_a_full_node() {
    assert!(passes(&Mix::parse("gang,rollout,chatty")));
}

#[test]
fn service_survives_p3_neighbours() {
    assert!(["p3", "p3+limits,leak"].into_iter().all(|mix| passes(&Mix::parse(mix))));
}

#[test]
fn service_survives_drawn_neighbours() {
    let remaining = Mutex::new(Mix::selected(EACH_KIND_FIRST).into_iter());
    let next = || remaining.lock().expect("no panic").next();
    let job = || std::iter::from_fn(next).filter(|mix| !passes(mix)).map(|mix| mix.to_string()).collect::<Vec<_>>();

    let failed =
        thread::scope(|scope| [job; JOBS].map(|job| scope.spawn(job)).map(|job| job.join().expect("no panic")));
    assert!(failed.concat().is_empty(), "repeat the failures with HUSK_NEIGHBOURS='{}'", failed.concat().join(" "));
}

/// Runs a mix on a thread of its own, which takes the machine's namespaces with it when it ends.
fn passes(mix: &Mix) -> bool {
    let run = || {
        let Some(node) = SmallNode::start(mix) else { return };

        match neighbours::run(mix, &node) {
            Ok(warnings) => println!("{mix} passed\n{warnings}"),
            Err(error) => {
                let log = node.world.log();
                let tail = &log[log.floor_char_boundary(log.len().saturating_sub(4000))..];
                panic!("{mix} FAILED\n{error:#}\n\nThe end of the agent's log:\n{tail}");
            }
        }
    };
    thread::scope(|scope| scope.spawn(run).join().is_ok())
}
