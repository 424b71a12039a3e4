//! The `husk` binary: runs Kubernetes Pods of WebAssembly modules, checks their manifests, and simulates their
//! lifecycles in virtual time.

// The linker removes the code that only omitted subcommands use. The full build still checks for dead code.
#![cfg_attr(not(all(target_os = "linux", feature = "tools")), allow(dead_code))]

mod alias;
#[cfg(feature = "mcu")]
mod board;
#[cfg(feature = "builtin-images")]
mod builtin;
mod bundle;
mod cache_dir;
#[cfg(feature = "tools")]
mod card;
mod cells;
mod check;
mod client;
#[cfg(all(feature = "cluster", feature = "tools"))]
mod cluster_admin;
#[cfg(feature = "tools")]
mod cluster_manifests;
mod compile;
#[cfg(all(feature = "cluster", feature = "tools"))]
mod fleet;
#[cfg(feature = "tools")]
mod help;
#[cfg(feature = "tools")]
mod image;
#[cfg(feature = "tools")]
mod interrupts;
mod listen_address;
mod manifest;
#[cfg(feature = "tools")]
mod new;
mod out;
mod pull;
#[cfg(feature = "tools")]
mod references;
#[cfg(all(feature = "cluster", feature = "tools"))]
mod relay;
#[cfg(feature = "tools")]
mod simulate;
#[cfg(feature = "tools")]
mod spelling;
#[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
mod static_glibc;
mod style;
#[cfg(feature = "tools")]
mod timeline;
#[cfg(feature = "tools")]
mod token;
#[cfg(feature = "tools")]
mod usage;

// The subcommands of a node. Other systems are workstations.
cfg_if::cfg_if! {
    if #[cfg(target_os = "linux")] {
        mod agent;
        mod agent_user;
        #[cfg(feature = "cluster")]
        mod cluster_flags;
        mod config;
        mod init;
        #[cfg(feature = "tools")]
        mod install;
        #[cfg(feature = "cluster")]
        mod join;
        #[cfg(feature = "tools")]
        mod kubeconfig;
        #[cfg(feature = "tools")]
        mod run;
        #[cfg(feature = "tools")]
        mod selftest;
    }
}

use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// Exit code for invalid input. Nothing was started.
const BAD_INPUT: u8 = 2;
/// Exit code for an internal error, as in `docker run`.
const INTERNAL: u8 = 125;
/// The configuration file of an installed agent.
#[cfg(feature = "tools")]
const INSTALLED_CONFIG: &str = "/etc/husk/config.yaml";

/// Kubernetes Pods of WebAssembly modules, without a cluster
#[derive(Parser)]
#[command(name = "husk", version, after_help = HELP, max_term_width = 110)]
struct Cli {
    #[command(subcommand)]
    verb: Subcommands,
    /// Talk to a microcontroller instead of an agent: serial:/dev/ttyUSB0 or tcp:HOST:PORT
    #[cfg(feature = "mcu")]
    #[arg(long, value_name = "ADDRESS")]
    device: Option<husk_mcu_host::Address>,
}

const HELP: &str = "\
Getting started:
  husk new hello                            create a Rust guest and its manifest
  husk check pod.yaml                       validate a manifest
  husk simulate pod.yaml                    simulate its lifecycle under the kubelet's rules
  husk run pod.yaml                         run it in the foreground
  husk apply -f pod.yaml                    run it on an agent
  husk get pods                             list the agent's pods
  husk kubeconfig --local                   connect kubectl to the agent";

#[derive(Subcommand)]
enum Subcommands {
    /// Run pods, a module or a bundle locally, in the foreground
    #[command(after_help = RUN_HELP)]
    #[cfg(all(target_os = "linux", feature = "tools"))]
    Run(run::Run),
    /// Create a project: a guest, an HTTP service or a gateway
    #[command(after_help = new::HELP)]
    #[cfg(feature = "tools")]
    New(new::New),
    /// Run the node agent: static pods and the Kubernetes API
    #[command(after_help = AGENT_HELP)]
    #[cfg(target_os = "linux")]
    Agent(agent::Agent),
    /// Make devices behind NAT reachable for a cluster's API server
    #[command(after_help = relay::HELP)]
    #[cfg(all(feature = "cluster", feature = "tools"))]
    Relay(relay::Relay),
    /// Show, update and administer the nodes of a cluster
    #[command(after_help = fleet::HELP)]
    #[cfg(all(feature = "cluster", feature = "tools"))]
    Fleet(fleet::Fleet),
    /// Print the RuntimeClasses and roles that a cluster needs
    #[command(after_help = cluster_manifests::HELP)]
    #[cfg(feature = "tools")]
    Manifests(cluster_manifests::ClusterManifests),
    /// Make this machine's agent a node of a Kubernetes cluster
    #[command(after_help = join::HELP)]
    #[cfg(all(target_os = "linux", feature = "cluster"))]
    Join(join::Join),
    /// Leave the cluster: stop its pods and remove its credentials
    #[cfg(all(target_os = "linux", feature = "cluster"))]
    Leave(join::Leave),
    /// Write a systemd unit that starts and supervises the agent
    #[command(after_help = install::HELP)]
    #[cfg(all(target_os = "linux", feature = "tools"))]
    Install(install::Install),
    /// Check this machine's kernel, disk and peripherals
    #[command(after_help = selftest::HELP)]
    #[cfg(all(target_os = "linux", feature = "tools"))]
    Selftest(selftest::Selftest),
    /// Connect kubectl to the agent, locally or from another machine
    #[command(after_help = kubeconfig::HELP)]
    #[cfg(all(target_os = "linux", feature = "tools"))]
    Kubeconfig(kubeconfig::Kubeconfig),
    /// Run as PID 1 of a board: set it up and supervise the agent
    #[cfg(target_os = "linux")]
    Init(init::Init),
    /// Validate manifests, modules, bundles and an agent's configuration
    #[command(after_help = CHECK_HELP)]
    #[cfg(feature = "tools")]
    Check(check::Check),
    /// Simulate a pod's lifecycle in virtual time
    #[command(after_help = SIMULATE_HELP)]
    #[cfg(feature = "tools")]
    Simulate(simulate::Simulate),
    /// Pack pods and their images into one signed file for offline nodes
    #[command(after_help = BUNDLE_HELP)]
    Bundle(bundle::Bundle),
    /// Build a card image and a signed update for a Linux board, or boot it under QEMU
    #[command(after_help = card::HELP)]
    #[cfg(feature = "tools")]
    Card(card::Card),
    /// Manage microcontrollers: flash images, signed code and status
    #[command(after_help = board::HELP)]
    #[cfg(feature = "mcu")]
    Board(board::Board),
    /// Manage this node's images: list, import, pull, inspect, remove
    #[command(after_help = IMAGE_HELP)]
    #[cfg(feature = "tools")]
    Image(image::Image),
    /// Check that a module compiles for another target
    #[cfg(feature = "cross")]
    #[command(after_help = COMPILE_HELP)]
    Compile(compile::Compile),
    #[command(flatten)]
    Client(client::ClientCommand),
    /// Internal: compile the module on standard input for an agent
    #[cfg(feature = "compile")]
    #[command(name = compile::WORKER_SUBCOMMAND, hide = true)]
    CompileWorker {
        /// Compilation limits, encoded as one argument
        bounds: String,
    },
    /// Internal: pull the image described on standard input for an agent
    #[command(name = pull::WORKER_SUBCOMMAND, hide = true)]
    #[cfg(feature = "pull")]
    PullWorker,
    /// Internal: perform one step of a system update on a board
    #[command(name = husk_update::WORKER_SUBCOMMAND, hide = true)]
    #[cfg(target_os = "linux")]
    UpdateWorker {
        /// The operation, in JSON
        operation: String,
    },
    /// Generate shell completions
    #[command(after_help = COMPLETIONS_HELP)]
    #[cfg(feature = "tools")]
    Completions {
        /// The shell to generate completions for
        shell: clap_complete::Shell,
    },
}

const RUN_HELP: &str = "\
An image is a file next to the manifest (`image: ./app.wasm`), a directory of modules and files, or a name: busybox and alpine
are a Wasm shell with the usual commands, and nginx is a web server, regardless of registry and tag.

A bundle runs its own images, compiled on this machine. It is not installed, and its signatures are not verified.

Ctrl-C deletes the pods as `kubectl delete` would: preStop hooks, then TERM to the app containers, then to the sidecars. A second
Ctrl-C shortens the grace period, and a third kills the containers.

Each exit reports peak memory and fuel. At the end, suggested limits go to standard error.

Exit code: 0 all pods Succeeded, 1 one Failed, 2 bad input (nothing was started), 124 timed out, 125 husk itself failed.
With --healthy-for: 0 healthy, 1 unhealthy or interrupted, 124 not ready in time.

Examples:
  husk run pod.yaml
  husk run app.wasm -- --verbose
  husk run edge.tar
  husk run job.yaml --timeout 10m
  husk run web.yaml --healthy-for 30s
  husk run web.yaml --image nginx=./my-server.wasm
  husk run pod.yaml -o raw > output.txt";

const AGENT_HELP: &str = "\
The agent serves the Kubernetes API on a Unix socket that only you can use, and with --listen to every local user.
`husk kubeconfig --local` connects kubectl to it. It needs no root and no network.

Pods outlive the agent: after a stop, a crash, a power cut or an upgrade they resume with their uid and volumes. TERM and INT
stop containers gracefully, critical pods last; with shutdownGracePeriod set, pods are terminated and created again instead.
HUP reloads the configuration and rescans the directory of static pods.

Examples:
  husk agent --static-pods ./pods
  husk agent --config /etc/husk/config.yaml --log-format json
  husk agent --bootstrap-kubeconfig bootstrap.conf --kubeconfig kubelet.conf";

const CHECK_HELP: &str = "\
Each problem is printed as `file:line: error: field: message`. Warnings point out Kubernetes fields that
Husk does not support yet, and workloads that cannot roll on one node. Local modules are validated too. The exit code is 2
if there are errors.

A bundle is verified against its digests, and its manifests and images are checked. `husk bundle verify` checks its signatures.

Examples:
  husk check pod.yaml
  husk check manifests/ /etc/husk/config.yaml
  husk check edge.tar
  kubectl get pod web -o yaml | husk check -";

const SIMULATE_HELP: &str = "\
The simulation uses the same engine that runs real pods, but in virtual time: five minutes of back-off pass instantly. A
scenario describes how the containers behave. All of its fields are optional:

  until: 5m                              # the simulation ends here
  delete: [{at: 2m}]                     # kubectl delete after two minutes
  containers:
    app:
      image: {takes: 3s, fails: 1}       # the first pull fails
      runs:                              # one per attempt; the last one repeats
      - {for: 30s, exit: 1}
      - {for: 1m, trap: OutOfMemory}     # or Unreachable, Arithmetic, Fault, OutOfFuel
      - {}                               # runs until it is stopped
      onStop: {takes: 4s}                # on TERM; {ignores: true} waits for KILL
      probes:
        liveness: {fails: [{from: 60s, to: 90s}]}
        readiness: {fails: [{to: 5s, since: start}]}
      hooks:
        preStop: {takes: 2s}

Examples:
  husk simulate pod.yaml
  husk simulate pod.yaml --scenario bad-day.yaml --svg bad-day.svg
  husk simulate pod.yaml --until 1h -o json | jq '.changes[] | select(.warning)'";

const IMAGE_HELP: &str = "\
Operates on the agent's image store, whether or not the agent is running. Images in use by a pod cannot be removed.

Examples:
  husk image import web.tar                          an OCI image layout, as written by `skopeo copy … oci-archive:web.tar`
  husk image import ./app.wasm --name app:1.0
  husk image pull registry.example.com/app:1.0
  husk image ls
  husk image ls --builtin                            the images embedded in this binary
  husk image rm app:1.0
  husk image gc --all";

#[cfg(feature = "cross")]
const COMPILE_HELP: &str = "\
The output file is for inspection only: husk never loads it. Precompiled code must be trusted, so a node accepts it only in
a bundle signed with a trusted key. `husk bundle build --target` compiles the same code and includes it in the bundle.

Examples:
  husk compile app.wasm --target aarch64
  husk compile app.wasm --target riscv64 --metering epochs -o app.cwasm";

const BUNDLE_HELP: &str = "\
Examples:
  husk bundle build pods/ -o edge.tar
  husk bundle keygen release                                    once: release.pem, release.pub.pem
  husk bundle sign --key release.pem edge.tar
  husk bundle verify --key release.pub.pem edge.tar
  husk bundle import edge.tar                                   on the node";

const COMPLETIONS_HELP: &str = "\
Examples:
  husk completions bash > ~/.local/share/bash-completion/completions/husk
  husk completions zsh > ~/.zfunc/_husk
  husk completions fish > ~/.config/fish/completions/husk.fish";

/// glibc's allocator has a cache of its own.
#[cfg(target_env = "musl")]
#[global_allocator]
static ALLOCATOR: husk_util::CachingAllocator = husk_util::CachingAllocator;

fn main() -> ExitCode {
    #[cfg(target_os = "linux")]
    if husk_init::serve_module_request() {
        return ExitCode::SUCCESS;
    }
    #[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
    static_glibc::disable_nss_modules();
    #[cfg(feature = "builtin-images")]
    husk_images::BuiltinImage::register(builtin::IMAGES);

    #[cfg(target_os = "linux")]
    let result = if husk_init::is_pid1_init() { init::Init::without_arguments().run() } else { run(parse_args()) };
    #[cfg(not(target_os = "linux"))]
    let result = run(parse_args());

    result.unwrap_or_else(|error| {
        // Some errors include their source in their own message.
        let mut causes: Vec<_> = error.chain().map(ToString::to_string).collect();
        causes.dedup_by(|source, message| message.ends_with(source.as_str()));

        out::err(format_args!("{}: {}", style::red("error"), causes.join(": ")));
        ExitCode::from(BAD_INPUT)
    })
}

/// Parses the command line, or exits with an error or the help.
fn parse_args() -> Cli {
    Cli::try_parse().unwrap_or_else(|error| {
        #[cfg(feature = "tools")]
        let error = {
            // A valid command line does not pay for the layout.
            let husk = help::lay_out(<Cli as clap::CommandFactory>::command());
            usage::with_tip(husk.clone().try_get_matches().err().unwrap_or(error), &husk)
        };
        error.exit()
    })
}

fn run(cli: Cli) -> anyhow::Result<ExitCode> {
    match cli.verb {
        #[cfg(feature = "mcu")]
        Subcommands::Board(board) => board.run(cli.device.as_ref()),
        #[cfg(feature = "mcu")]
        Subcommands::Client(verb) if let Some(device) = &cli.device => Ok(verb.run_on(device)),
        #[cfg(feature = "mcu")]
        _ if cli.device.is_some() => {
            anyhow::bail!("--device: not supported by this subcommand; see `husk board --help`")
        }
        #[cfg(all(target_os = "linux", feature = "tools"))]
        Subcommands::Run(run) => run.run(),
        #[cfg(feature = "tools")]
        Subcommands::New(new) => new.run(),
        #[cfg(feature = "tools")]
        Subcommands::Manifests(manifests) => Ok(manifests.run()),
        #[cfg(target_os = "linux")]
        Subcommands::Agent(agent) => agent.run(),
        #[cfg(all(target_os = "linux", feature = "cluster"))]
        Subcommands::Join(join) => join.run(),
        #[cfg(all(target_os = "linux", feature = "cluster"))]
        Subcommands::Leave(leave) => leave.run(),
        #[cfg(all(feature = "cluster", feature = "tools"))]
        Subcommands::Relay(relay) => relay.run(),
        #[cfg(all(feature = "cluster", feature = "tools"))]
        Subcommands::Fleet(fleet) => fleet.run(),
        #[cfg(all(target_os = "linux", feature = "tools"))]
        Subcommands::Install(install) => install.run(),
        #[cfg(all(target_os = "linux", feature = "tools"))]
        Subcommands::Selftest(selftest) => selftest.run(),
        #[cfg(all(target_os = "linux", feature = "tools"))]
        Subcommands::Kubeconfig(kubeconfig) => kubeconfig.run(),
        #[cfg(target_os = "linux")]
        Subcommands::Init(init) => init.run(),
        #[cfg(feature = "tools")]
        Subcommands::Check(check) => Ok(check.run()),
        #[cfg(feature = "tools")]
        Subcommands::Simulate(simulate) => simulate.run(),
        Subcommands::Bundle(bundle) => bundle.run(),
        #[cfg(feature = "tools")]
        Subcommands::Card(card) => card.run(),
        #[cfg(feature = "tools")]
        Subcommands::Image(image) => image.run(),
        Subcommands::Client(verb) => Ok(verb.run()),
        #[cfg(feature = "cross")]
        Subcommands::Compile(compile) => compile.run(),
        #[cfg(feature = "compile")]
        Subcommands::CompileWorker { bounds } => Ok(husk_engine::run_compile_worker(&bounds)),
        #[cfg(feature = "pull")]
        Subcommands::PullWorker => Ok(husk_images::run_pull_worker()),
        #[cfg(target_os = "linux")]
        Subcommands::UpdateWorker { operation } => Ok(husk_init::run_update_worker(&operation)),
        #[cfg(feature = "tools")]
        Subcommands::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut <Cli as clap::CommandFactory>::command(), "husk", &mut script);
            out::out(String::from_utf8_lossy(&script).trim_end());
            Ok(ExitCode::SUCCESS)
        }
    }
}
