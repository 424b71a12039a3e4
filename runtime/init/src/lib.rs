//! `husk init`: runs this binary as PID 1 on a board that has no other user space.
//!
//! It prepares the system, starts the agent and supervises it as systemd would, over the same `sd_notify` protocol. It
//! is kept small and treats no error as fatal: whatever is broken on the board, the rest keeps running.

mod console;
mod journal;
mod network;
mod paths;
mod provision;
mod selftest;
mod settings;
mod storage;
mod supervise;
mod system;
mod time;
mod update;

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::time::Duration;

use husk_node::host::storage::problem as storage_problem;

use self::console::ports::{self, Ports};
use self::journal::{log, terminals};
pub use self::network::check_board_settings;
use self::paths::{CONFIG, DATA};
use self::provision::setup::Setup;
use self::provision::{hostname, install, join};
pub use self::selftest::host::HostTest;
pub use self::settings::board_ambiguities;
use self::settings::{Board, Working};
pub use self::storage::descriptors::e2fsck_options;
use self::storage::mounts::Mounted;
pub use self::storage::repair::{MAX_REPAIRS, Repair, RepairHost};
pub use self::storage::slots;
use self::storage::{card, journal_writer, mounts, reset, spares, system_slot, vault};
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

/// Loads a module if the kernel has started this process to request one. Returns whether it has.
pub fn serve_module_request() -> bool {
    let mut arguments = std::env::args_os();
    let is_request = arguments.next().is_some_and(|program| program == modules::REQUEST_PROGRAM);
    // The kernel passes modprobe's options first.
    if let Some(name) = arguments.next_back().filter(|_| is_request) {
        modules::request(&[name.to_string_lossy().into_owned()]);
    }
    is_request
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
    // Without a console, the standard streams stay as they are.
    let _ = terminals::open();
    let (version, busy) = (env!("CARGO_PKG_VERSION"), clock::cpu_seconds().unwrap_or_default());
    log(format_args!("husk {version} on {}; kernel boot CPU time {busy:.2} s", std::env::consts::ARCH));
    let watchdog = Watchdog::start();
    let mut board = Board::read(board_file);
    modules::load(modules::BOOT_ORDER);
    let (data, mut setup, declared) = open_card(&board, &watchdog);

    spares::await_unreadable_settings(Duration::from_secs(board.data.wait_seconds), &watchdog);
    let working = board.override_by_data_partition();
    let ports = Ports::assign(&board, declared);
    watchdog.configure(&board.watchdog());
    clock::set();
    for dir in ["pods", "bundles", "trust.d"] {
        // Needed on a new partition. The agent reports any problem with these directories.
        let _ = std::fs::create_dir(Path::new(DATA).join(dir));
    }
    mounts::save_crash_logs();
    // The first DHCP request already carries the name.
    hostname::set(board.hostname.as_deref());

    let power = match (!install::stands_by(&mut setup)).then(|| prepare_node(&board, working, data, setup, &watchdog)) {
        _ if install::is_confirmed() => Power::Off,
        Some(config) => supervise::run(&board, &config, data, &ports, &watchdog),
        None => supervise::stand_by(&board, &watchdog),
    };
    update::stop();
    journal::write();
    clock::save();
    let power = install::perform(&watchdog).unwrap_or(power);
    mounts::close(data);
    // A board that can only halt, not power off, must not be reset by the watchdog. One that hangs while rebooting
    // must be.
    if power == Power::Off {
        watchdog.stop();
    }
    power.switch()
}

/// Starts the network and the updates, and takes the remaining settings. Returns the path of the agent's configuration.
fn prepare_node(board: &Board, working: Working, data: Mounted, setup: Option<Setup>, watchdog: &Watchdog) -> PathBuf {
    network::start(board, working, join::agent_status);
    journal_writer::start();

    let config = settings::agent_config(&|error| {
        let text = format!("{error}; falling back to {CONFIG}");
        log(&text);
        journal::problem("config", Some(text));
    });
    if let Some(mut setup) = setup {
        install::read_request(&mut setup);
        setup.finish(&config, watchdog);
    }
    vault::end_provisioning();
    join::from_data_partition(&config);
    spares::protect();
    update::start(board.update.unwrap_or_default(), data);
    config
}

/// Mounts the slot and the data, and takes the files of the settings partition. Returns that partition if it is usable,
/// and the serial ports that it declares if the data partition is not.
fn open_card(board: &Board, watchdog: &Watchdog) -> (Mounted, Option<Setup>, Vec<PathBuf>) {
    // Such an image does not know its hardware, so even the card and the watchdog need their drivers found first.
    let is_generic = modules::has_early_drivers();
    if is_generic {
        modules::serve_requests();
        card::discover(Duration::from_secs(board.data.wait_seconds), watchdog);
        ports::reserve_early(&provision::config::declared_ports());
        system_slot::mount_running(watchdog);
        watchdog.provide_device();
    }
    watchdog.arm(&board.watchdog());
    let mut data = mounts::data(&board.data, watchdog);
    if !is_generic {
        system_slot::mount_running(watchdog);
    }

    let declared = if data == Mounted::Partition { Vec::new() } else { provision::config::declared_ports() };
    let mut setup = Setup::open();
    if data == Mounted::Partition {
        setup.iter_mut().for_each(Setup::take_reset_request);
        reset::perform_if_requested(watchdog);
    }
    if data == Mounted::Partition && setup.take_if(|_| install::detect_installer()).is_some() {
        if settings::is_verified() {
            // This only locks the TPM. A sealed key would tie the installer to one machine.
            let _ = vault::open(Mounted::Memory, None);
        }
        return (data, None, provision::config::declared_ports());
    }
    if settings::is_verified() {
        data = open_vault(data, setup.as_mut());
    }
    if data == Mounted::Partition && !settings::is_verified() {
        husk_util::lost_found::reclaim(Path::new(DATA));
    }
    spares::protect();

    if data == Mounted::Partition {
        setup.iter_mut().for_each(Setup::import_files);
    } else if let Some(mut setup) = setup.take() {
        install::withdraw(&mut setup);
        setup.refuse(&storage_problem().unwrap_or_default());
    }
    (data, setup, declared)
}

/// Opens the encrypted data, if necessary with a recovery key from the settings partition.
fn open_vault(data: Mounted, mut setup: Option<&mut Setup>) -> Mounted {
    use vault::recovery;

    let recovery_key = setup.as_mut().and_then(|setup| setup.read(recovery::FILE));
    if let Err(cause) = vault::open(data, recovery_key.as_deref()) {
        return mounts::replace_locked(data, &cause, &recovery::remedy());
    }

    if let Some(setup) = setup.filter(|_| recovery_key.is_some() && data == Mounted::Partition) {
        let removed = setup.remove(recovery::FILE);
        setup.note(recovery::FILE, removed);
    }
    data
}
