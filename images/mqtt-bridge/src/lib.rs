//! A local MQTT endpoint that stores messages on a volume and forwards them to a broker. See `docs/guide/protocols.md#mqtt-bridge`.
//!
//! `bridge` and the modules that it uses make all decisions. `driver` supplies them with sockets and the time.

mod backlog;
mod bridge;
mod budget;
mod credentials;
mod driver;
mod filter_history;
mod local;
mod message;
mod metrics;
mod queue;
mod settings;
#[cfg(any(test, feature = "simulation"))]
pub mod simulation;
#[cfg(test)]
mod tests;
mod topics;
mod upstream;
mod wire;

use std::hash::{BuildHasher as _, RandomState};
use std::net::{Ipv4Addr, TcpListener};
use std::path::PathBuf;
use std::rc::Rc;
use std::{env, fmt, fs, io};

use guest_support::node;
use guest_support::server::Server as HttpServer;
use husk_guest::info;

use crate::bridge::{Bridge, Storage};
use crate::driver::Driver;
use crate::queue::{Directory, Disk};
use crate::settings::{SettingError, Settings};

enum StartError {
    Arguments,
    Setting(SettingError),
    Listen(u16, io::Error),
    Storage(PathBuf, io::Error),
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Arguments => {
                f.write_str("mqtt-bridge accepts no arguments; use environment variables such as MQTT_URL")
            }
            Self::Setting(error) => error.fmt(f),
            Self::Listen(port, cause) => {
                write!(f, "cannot listen on port {port}: {cause}; change LISTEN_PORT or LISTEN_METRICS_PORT")
            }
            Self::Storage(path, cause) => {
                let remedy = match cause.kind() {
                    io::ErrorKind::InvalidData => "run that version",
                    _ => "mount a writable claim with free space there, or set DATA_DIR",
                };
                write!(f, "cannot open the queue in {}: {cause}; {remedy}", path.display())
            }
        }
    }
}

/// Runs the bridge until a stop signal arrives. Exits with code 1 if it cannot start.
pub fn run() {
    match start() {
        Ok(driver) => driver.run(),
        Err(error) => {
            node::warn(&error.to_string());
            husk_guest::exit(1);
        }
    }
}

fn start() -> Result<Driver, StartError> {
    if env::args_os().len() > 1 {
        return Err(StartError::Arguments);
    }

    let lookup = |name: &str| env::var(name).ok();
    let advice = settings::misnamed(&lookup);
    if !advice.is_empty() {
        node::warn(&advice.join(". "));
    }
    let settings = Rc::new(Settings::parse(&lookup).map_err(StartError::Setting)?);

    // The ports come first: they keep a second instance in the container, such as an exec probe, away from the queue.
    let mqtt = listen(settings.listen_address, settings.listen_port)?;
    let http = HttpServer::new(listen(Ipv4Addr::UNSPECIFIED, settings.metrics_port)?)
        .map_err(|cause| StartError::Listen(settings.metrics_port, cause))?;
    let bridge = open(&settings).map_err(|cause| StartError::Storage(settings.data_dir.clone(), cause))?;

    info!("listening on port {} with {} queued messages", settings.listen_port, bridge.queue.len());
    Ok(Driver::new(bridge, mqtt, http))
}

fn listen(address: Ipv4Addr, port: u16) -> Result<TcpListener, StartError> {
    let failed = |cause| StartError::Listen(port, cause);
    let listener = TcpListener::bind((address, port)).map_err(failed)?;
    listener.set_nonblocking(true).map_err(failed)?;
    Ok(listener)
}

fn open(settings: &Rc<Settings>) -> io::Result<Bridge> {
    // Earlier versions trim `refused` to a sixteenth of the queue, so the parked messages have a directory of their own.
    // Renaming needs no free space.
    let refused = settings.data_dir.join("refused");
    let parked = settings.data_dir.join("parked");
    if refused.try_exists()? && !parked.try_exists()? {
        fs::rename(&refused, parked)?;
    }

    // The data directory is never created: without a volume, the queue would be lost with the container.
    let storage = Storage {
        queue: Box::new(Directory::create(&settings.data_dir, "queue")?),
        parked: Box::new(Directory::create(&settings.data_dir, "parked")?),
        refused: refused.try_exists()?.then(|| Box::new(Directory::existing(&refused)) as Box<dyn Disk>),
        snapshots: Rc::new(Directory::existing(&settings.data_dir)),
        obsolete_filters: filter_history::update(
            &settings.data_dir.join("subscriptions"),
            &settings.topics.remote_filters(),
        ),
    };

    queue::await_checkpoint(&*storage.queue);
    Bridge::open(settings.clone(), storage, RandomState::new().hash_one(&settings.client_id))
}
