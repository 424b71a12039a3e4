//! The node under test: an agent with its disk, clock, adapter and uplink.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, mem, thread};

use husk_test_support::hosts::check;
use husk_test_support::wait::{self, Wait};
use husk_test_support::world::World;
use serde_json::json;

use crate::soak::adapter::Adapter;
use crate::soak::api::{Api, Server};
use crate::soak::binary;
use crate::soak::clock::Clock;
use crate::soak::disk::{Disk, output_of};
use crate::soak::init::Init;
use crate::soak::schedule::{Mode, Schedule};
use crate::soak::site::{Cluster, Site};

/// Real time for which the faults wait for the start of an agent on a bad card.
const START_TIMEOUT: Duration = Duration::from_secs(5);

/// The content that the node's claims are expected to have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Claims {
    Intact,
    /// The card has lost one of their blocks.
    Damaged,
    /// The node has no claims, or was restored without their files.
    Empty,
}

pub(crate) struct Node<'a> {
    /// Declared before `world`, so that it is unmounted before the directory is removed.
    pub(crate) disk: Disk,
    pub(crate) world: World,
    pub(crate) adapter: Option<Adapter>,
    pub(crate) clock: Clock,
    pub(crate) site: &'a Site,
    pub(crate) cluster: Option<&'a Cluster>,
    /// The agent's own API.
    pub(crate) local: Api<'a>,
    /// The API that has the workloads: the cluster's if the node is joined.
    pub(crate) owner: Api<'a>,
    pub(crate) init: Init,
    pub(crate) claims: Claims,
    /// Whether the card has had a fault that the kernel can notice, so that any use of the disk may fail.
    pub(crate) has_bad_card: bool,
    /// Whether the agent has been started and not been reaped.
    pub(crate) is_started: bool,
    seed: u64,
}

impl<'a> Node<'a> {
    /// Prepares a node whose agent has not been started.
    pub(crate) fn new(schedule: &Schedule, speed: u32, site: &'a Site, cluster: &'a Cluster) -> Self {
        let mut world = World::without_agent(&[]);
        let disk = Disk::new(world.path("disk"), schedule.seed);
        world.data = world.path("disk/husk");
        world.environment = vec![
            ("LD_PRELOAD", husk_prerequisites::built::clock_library()),
            ("HUSK_TEST_SPEED", speed.to_string().into()),
            ("HUSK_TEST_WALL", world.path("wall")),
            ("HUSK_TEST_BOOT", world.path("boot")),
        ];

        // A fast clock does not make the compiler faster.
        let devices = json!({"serial.husk.dev/bus": {"path": world.path("tty")}});
        world.configure(&json!({"husk": {"devices": devices, "compileTimeout": "2h"}}).to_string());
        let adapter = Some(Adapter::plug_in(world.path("tty")));

        let cluster = (schedule.mode == Mode::Joined).then_some(cluster);
        let local = Api { server: Server::Agent(world.path("husk.sock")), node: format!("seed-{}", schedule.seed) };
        let server = cluster.map_or(local.server.clone(), |cluster| Server::Cluster(&cluster.plane));
        let owner = Api { server, node: local.node.clone() };

        let node = Self {
            disk,
            world,
            adapter,
            clock: Clock::start(speed),
            site,
            cluster,
            local,
            owner,
            init: Init::default(),
            claims: if cluster.is_some() { Claims::Empty } else { Claims::Intact },
            has_bad_card: false,
            is_started: false,
            seed: schedule.seed,
        };
        node.set_clock_error(0);
        node.change_boot_id();
        node
    }

    /// Starts the agent for the first time, and joins the cluster if there is one.
    pub(crate) fn commission(&mut self) {
        self.site.link.restore();
        self.boot_empty();

        if let Some(cluster) = self.cluster {
            let mut join = binary::command(&self.world, &["join", &cluster.address(), "--token", &cluster.token]);
            join.args(["--discovery-token-ca-cert-hash", &cluster.plane.ca_hash(), "--data-dir"]).arg(&self.world.data);
            self.site.host.enter(|| output_of(&mut join));
        }
    }

    /// Boots from an empty card.
    pub(crate) fn boot_empty(&mut self) {
        self.supervise();
        binary::seed_code_cache(&self.world.data);
    }

    /// Starts the agent. It must serve its API under every fault, but may wait for the errors of a card to pass.
    pub(crate) fn start(&mut self) {
        let mut agent = binary::command(&self.world, &["agent", "--static-pods=manifests"]);
        agent.args(["--node-name", &self.local.node, "--data-dir"]).arg(&self.world.data).args(&self.world.extra_args);
        self.site.host.enter(|| self.world.launch_as(agent));
        self.is_started = true;

        if self.has_bad_card {
            let is_over = || (self.is_serving() || self.has_exited()).then_some(());
            let _ = Wait::DEFAULT.timeout(START_TIMEOUT).try_until(is_over);
        } else {
            self.world.wait_until_serving();
        }
    }

    pub(crate) fn is_serving(&self) -> bool {
        self.local.get("/version").is_ok()
    }

    /// Returns whether a pod waits for the compiler, which is the agent's only child process here.
    pub(crate) fn is_compiling(&self) -> bool {
        if !self.is_started {
            return false;
        }

        let parent = format!("PPid:\t{}\n", self.world.pid());
        let mut processes = fs::read_dir("/proc").expect("a process list").flatten();
        processes.any(|process| fs::read_to_string(process.path().join("status")).is_ok_and(|it| it.contains(&parent)))
    }

    /// Returns whether the agent has exited, without reaping it.
    pub(crate) fn has_exited(&self) -> bool {
        if !self.is_started {
            return false;
        }

        let flags = libc::WEXITED | libc::WNOHANG | libc::WNOWAIT;
        // SAFETY: All zeroes are a valid `siginfo_t`, and the call writes only to it.
        unsafe {
            let mut info: libc::siginfo_t = mem::zeroed();
            check(libc::waitid(libc::P_PID, self.world.pid(), &raw mut info, flags));
            info.si_pid() != 0
        }
    }

    /// Kills the agent if it runs. An exit of its own fails the seed at the end, so that a loss is reported first.
    pub(crate) fn kill(&mut self) {
        if self.has_exited() {
            let code = self.world.wait_for_exit();
            self.note(&format!("the agent exited by itself with the code {code:?}"));
        } else if self.is_started {
            self.world.kill();
        }
        self.is_started = false;
    }

    /// Stops the agent gracefully if it runs.
    pub(crate) fn terminate(&mut self) {
        if self.is_started {
            self.world.signal("TERM");
            wait::until_true("the agent's shutdown", || self.has_exited());
            self.world.wait_for_exit();
            self.is_started = false;
        }
    }

    pub(crate) fn change_boot_id(&self) {
        fs::write(self.world.path("boot"), fastrand::u128(..).to_string()).expect("written");
    }

    /// Makes the wall clock wrong by a number of seconds.
    pub(crate) fn set_clock_error(&self, seconds: i64) {
        let new = self.world.path("wall.new");
        fs::write(&new, (self.clock.wall_offset + seconds).to_string()).expect("written");
        fs::rename(new, self.world.path("wall")).expect("renamed");
    }

    /// Returns the agent's anonymous resident memory in bytes.
    pub(crate) fn memory(&self) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.world.pid())).expect("the agent runs");
        let kibibytes = status.split_whitespace().skip_while(|word| *word != "RssAnon:").nth(1);
        kibibytes.and_then(|number| number.parse::<u64>().ok()).expect("the agent runs") << 10
    }

    /// Adds a line to the agent's log, so that the faults appear between their effects.
    pub(crate) fn note(&self, message: &str) {
        if let Ok(mut log) = fs::File::options().create(true).append(true).open(self.world.path("log")) {
            let _ = log.write_all(format!("soak at {} s: {message}\n", self.clock.now()).as_bytes());
        }
    }
}

impl Drop for Node<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            for path in ["/api/v1/nodes", "pods", "jobs", "cronjobs", "/api/v1/events"] {
                self.note(&format!("{path} on the node: {}", self.local.request("GET", path, None).1));
            }
            self.note(&format!("pods of the owner: {}", self.owner.request("GET", "pods", None).1));
            let _ = fs::copy(self.world.path("log"), saved_log(self.seed));
            if let Ok(image) = fs::File::create(saved_log(self.seed).with_extension("ext4")) {
                self.disk.card.medium().save(&image);
            }
        }

        if self.cluster.is_some() {
            let _ = self.owner.delete("deployments");
            let _ = self.owner.delete(&format!("/api/v1/nodes/{}", self.owner.node));
        }
    }
}

/// Returns the path at which a failed seed leaves the agent's log and its last objects.
pub(crate) fn saved_log(seed: u64) -> PathBuf {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("soak");
    let _ = fs::create_dir_all(&dir);
    dir.join(format!("{seed}.log"))
}
