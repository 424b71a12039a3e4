//! `husk relay`: gives each device behind NAT a port that the cluster's API server can reach.

use std::io::IsTerminal as _;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::Args;
use husk_cluster::RelayConfig;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use sd_notify::NotifyState;
use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::prelude::*;

pub(crate) const HELP: &str = "\
Run the relay where the API server and the devices can both reach it, and start each agent with --relay HOST:PORT. A device
authenticates with its node certificate, and keeps its port for as long as the data directory exists.

Example, on a control plane host that kubeadm has set up:
  husk relay --advertise-address 10.0.0.1 --client-ca-file /etc/kubernetes/pki/ca.crt \\
    --tls-cert-file /etc/kubernetes/pki/apiserver.crt --tls-private-key-file /etc/kubernetes/pki/apiserver.key";

/// Arguments of `husk relay`.
#[derive(Args)]
pub(crate) struct Relay {
    /// Address that the Nodes report, at which the API server reaches this host
    #[arg(long, value_name = "IP")]
    advertise_address: IpAddr,
    /// The relay's certificate, for the name or address that the devices connect to
    #[arg(long, value_name = "FILE")]
    tls_cert_file: PathBuf,
    /// The key of that certificate
    #[arg(long, value_name = "FILE")]
    tls_private_key_file: PathBuf,
    /// The CA that signs the nodes' client certificates
    #[arg(long, value_name = "FILE")]
    client_ca_file: PathBuf,
    /// Address on which devices connect [default: 0.0.0.0:10270]
    #[arg(long, value_name = "IP:PORT", value_parser = crate::listen_address::parse)]
    listen: Option<SocketAddr>,
    /// Ports to assign to new nodes [default: 20000-29999]
    #[arg(long, value_name = "FIRST-LAST", value_parser = parse_ports)]
    ports: Option<RangeInclusive<u16>>,
    /// Address on which those ports listen [default: the advertised address]
    #[arg(long, value_name = "IP")]
    bind_address: Option<IpAddr>,
    /// Directory that stores the port of each node
    #[arg(long, value_name = "DIR", default_value = "/var/lib/husk-relay")]
    data_dir: PathBuf,
}

impl Relay {
    /// Runs the relay until it receives SIGTERM or SIGINT.
    pub(crate) fn run(self) -> Result<ExitCode> {
        init_logging();
        // Each connected node needs two file descriptors. Raising the soft limit to the hard limit cannot fail.
        let maximum = getrlimit(Resource::Nofile).maximum;
        let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
        let runtime = tokio::runtime::Runtime::new().context("cannot start the async runtime")?;
        runtime.block_on(async {
            let mut terminate = signal(SignalKind::terminate()).context("cannot install signal handler")?;
            let mut interrupt = signal(SignalKind::interrupt()).context("cannot install signal handler")?;
            let relay = husk_cluster::Relay::bind(self.config())?;
            tracing::info!(address = %relay.address(), "ready");
            // The relay does not have to run under a service manager.
            let _ = sd_notify::notify(&[NotifyState::Ready]);
            tokio::select! {
                () = relay.run() => {}
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
            Ok(ExitCode::SUCCESS)
        })
    }

    fn config(self) -> RelayConfig {
        let mut config = RelayConfig::new(self.advertise_address, self.data_dir);
        config.tls_cert_file = self.tls_cert_file;
        config.tls_private_key_file = self.tls_private_key_file;
        config.client_ca_file = self.client_ca_file;
        config.listen = self.listen.unwrap_or(config.listen);
        config.ports = self.ports.unwrap_or(config.ports);
        config.bind_address = self.bind_address.unwrap_or(config.bind_address);
        config
    }
}

fn init_logging() {
    let requested = std::env::var("HUSK_LOG").ok().and_then(|text| text.parse().ok());
    let filter = requested.unwrap_or_else(|| Targets::new().with_default(LevelFilter::INFO));
    let log = tracing_subscriber::fmt::layer().with_writer(std::io::stderr).with_target(false);
    // Reporting a failed write to stderr would fail too, and that panics.
    let log = log.with_ansi(std::io::stderr().is_terminal()).log_internal_errors(false);
    // Cannot fail: no global subscriber is set yet.
    let _ = tracing_subscriber::registry().with(filter).with(log).try_init();
}

fn parse_ports(text: &str) -> Result<RangeInclusive<u16>, &'static str> {
    let range = text.split_once('-').and_then(|(first, last)| Some(first.parse().ok()?..=last.parse().ok()?));
    range.ok_or("expected two ports, such as 20000-29999")
}
