//! `husk init`: runs this binary as PID 1 on a board that has no other user space.
//!
//! It prepares the system, starts the agent and supervises it as systemd would, over the same `sd_notify` protocol. It
//! is kept small and treats no error as fatal: whatever is broken on the board, the rest keeps running.

mod console;
mod journal;
mod network;
mod paths;
mod provision;
mod settings;
mod storage;
mod supervise;
mod system;
mod time;
mod update;

use std::convert::Infallible;
use std::path::{Path, PathBuf};

use husk_agent::Configuration;

use self::journal::{log, logging};
use self::paths::{CONFIG, DATA};
use self::provision::{hostname, join};
use self::settings::Board;
pub use self::storage::slots;
use self::storage::{journal_writer, mounts, system_slot};
use self::system::modules;
use self::system::power::Power;
use self::system::watchdog::Watchdog;
use self::time::clock;
pub use self::update::run_update_worker;

/// The image's board configuration.
pub const BOARD: &str = "/etc/husk/board.yaml";

/// Returns whether this process is PID 1 and is named `init`. The kernel passes no subcommand that would identify it.
pub fn is_pid1_init() -> bool {
    let name = std::env::args_os().next().unwrap_or_default();
    std::process::id() == 1 && Path::new(&name).file_name().is_some_and(|name| name == "init")
}

/// Error returned by [`run`] in any process other than process 1. A retry cannot help.
#[derive(Debug, thiserror::Error)]
#[error("husk init must be process 1 of a board (rdinit=/init); on this machine, use `husk agent` or `husk install`")]
pub struct NotProcessOne;

/// Boots the board that `board_file` describes and supervises the agent until the board powers off or reboots.
pub fn run(board_file: &Path) -> Result<Infallible, NotProcessOne> {
    if std::process::id() != 1 {
        return Err(NotProcessOne);
    }
    mounts::system();
    logging::open_console();
    let (version, busy) = (env!("CARGO_PKG_VERSION"), clock::cpu_seconds().unwrap_or_default());
    log(format_args!("husk {version} on {}; kernel boot CPU time {busy:.2} s", std::env::consts::ARCH));
    let watchdog = Watchdog::start();
    let mut board = Board::read(board_file);
    modules::load(modules::BOOT_ORDER);
    watchdog.arm(&board.watchdog());
    let data = mounts::data(&board.data, &watchdog);
    board.override_by(&Path::new(DATA).join("board.yaml"));
    watchdog.configure(&board.watchdog());
    clock::set();
    for dir in ["pods", "bundles", "trust.d"] {
        // Needed on a new partition. The agent reports any problem with these directories.
        let _ = std::fs::create_dir(Path::new(DATA).join(dir));
    }
    mounts::save_crash_logs();
    // The first DHCP request already carries the name.
    hostname::set(board.hostname.as_deref());
    network::start(&board);
    journal_writer::start();
    system_slot::mount_running();
    let config = config();
    join::from_data_partition(&config);
    update::start(board.update.unwrap_or_default(), data);
    let power = supervise::run(&board, &config, data, &watchdog);
    journal::write();
    clock::save();
    mounts::close(data);
    // A board that can only halt, not power off, must not be reset by the watchdog. One that hangs while rebooting
    // must be.
    if power == Power::Off {
        watchdog.stop();
    }
    power.switch()
}

/// Returns the configuration on the data partition if it is valid, or else the image's. With an invalid one no agent
/// would start, and the board could not be repaired.
fn config() -> PathBuf {
    let custom = Path::new(DATA).join("config.yaml");
    match custom.exists().then(|| Configuration::read(&custom)) {
        Some(Ok(_)) => return custom,
        Some(Err(error)) => log(format_args!("{error}; falling back to {CONFIG}")),
        None => {}
    }
    CONFIG.into()
}
