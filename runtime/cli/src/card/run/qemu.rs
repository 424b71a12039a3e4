//! Finds QEMU and the firmware for a board, and assembles the command line.

use std::ffi::OsString;
use std::fmt;
use std::fs::{File, Permissions};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::Args;
use husk_card::{Firmware, Machine, user_network};
use tokio::net::TcpSocket;

use super::process::find_program;
use super::relay::{self, Simulator};
use super::state::StateDir;

/// The flags that configure QEMU.
#[derive(Args)]
#[command(next_help_heading = "Emulator")]
pub(super) struct EmulatorArgs {
    /// The board's RAM, such as 128M or 1G (default: 256M, or 512M with UEFI)
    #[arg(long, value_name = "SIZE", value_parser = parse_memory)]
    memory: Option<u32>,
    /// The port of the API on 127.0.0.1 (default: a free one)
    #[arg(long, value_name = "PORT")]
    pub(super) port: Option<u16>,
    /// U-Boot or EDK2 for QEMU, instead of the file from Debian's package
    #[arg(long, value_name = "FILE")]
    firmware: Option<PathBuf>,
    /// A further argument for QEMU, as in `--qemu-arg=-smp --qemu-arg=2`; may be repeated
    #[arg(long, value_name = "ARGUMENT", allow_hyphen_values = true)]
    qemu_arg: Vec<OsString>,
}

/// An installed QEMU with the firmware for one machine.
pub(super) struct Emulator<'a> {
    machine: &'static Machine,
    program: PathBuf,
    firmware: &'static Firmware,
    firmware_path: &'a Path,
    /// RAM in MiB.
    memory: u32,
    extra_arguments: &'a [OsString],
}

impl<'a> Emulator<'a> {
    /// Finds the programs that boot the cards of a board.
    pub(super) fn find(board: &str, args: &'a EmulatorArgs) -> Result<Self> {
        let machine = Machine::for_board(board).with_context(|| {
            let boards = Vec::from_iter(Machine::all().iter().map(|machine| machine.board)).join(", ");
            format!("QEMU does not emulate the board {board}; run its description with the --kit of one of {boards}")
        })?;

        // Only the name of a file distinguishes U-Boot from EDK2.
        let firmware_path = args.firmware.as_deref().unwrap_or(Path::new(machine.firmware.path));
        let has_name = |other: &&Firmware| Path::new(other.path).file_name() == firmware_path.file_name();
        let firmware = machine.other_firmware.as_ref().filter(has_name).unwrap_or(&machine.firmware);

        let memory = args.memory.unwrap_or(machine.memory);
        let minimum = machine.min_memory;
        ensure!(memory >= minimum, "--memory: {board} cannot boot a card with {memory}M; give it at least {minimum}M");

        let Firmware { name, package, .. } = firmware;
        let program = find_program(Path::new(machine.program)).with_context(|| {
            let Machine { program, package: qemu, .. } = machine;
            format!("{program} is not in PATH; install QEMU, on Debian or Ubuntu with `apt install {qemu} {package}`")
        })?;
        ensure!(
            firmware_path.is_file(),
            "{name} is not at {}; install it, on Debian or Ubuntu with `apt install {package}`, or name its file with \
             --firmware",
            firmware_path.display()
        );
        Ok(Self { machine, program, firmware, firmware_path, memory, extra_arguments: &args.qemu_arg })
    }

    /// Returns the command that boots the copy in `dir`, with the console on its standard input and output.
    pub(super) fn command(&self, dir: &StateDir, api: SocketAddr, simulator: Option<&Simulator>) -> Result<Command> {
        let mut qemu = Command::new(&self.program);
        qemu.args(self.machine.arguments(&escape(&dir.disk())?));
        qemu.args(self.firmware.arguments).arg(self.firmware_path);
        qemu.args(["-m", &format!("{}M", self.memory), "-nographic"]);

        let console = format!("stdio,id=console,mux=on,signal=off,logfile={}", escape(&dir.console())?);
        qemu.args(["-chardev", &console, "-serial", "chardev:console", "-mon", "chardev=console"]);

        let mut network = user_network(api);
        if let Some(simulator) = simulator {
            // QEMU starts the command for each connection, after splitting it as a shell would.
            let husk = escape(&std::env::current_exe().context("cannot find this program")?)?.replace('\'', r"'\''");
            network += &format!(",guestfwd=tcp:{}-cmd:'{husk}' card {}", relay::GUEST_ADDRESS, relay::SUBCOMMAND);
            qemu.env(relay::VARIABLE, simulator.to_string());
        }
        qemu.args(["-netdev", &network, "-device", &format!("{},netdev=net", self.machine.network_device())]);

        // If QEMU fails before it opens the console, the output of the last run must not be taken for this one's.
        let create = |path: PathBuf| {
            // After a login, the console can show Secrets.
            let file =
                File::create(&path).and_then(|file| file.set_permissions(Permissions::from_mode(0o600)).map(|()| file));
            file.with_context(|| format!("cannot write {}", path.display()))
        };
        create(dir.console())?;
        qemu.args(self.extra_arguments).stderr(create(dir.qemu_log())?);
        Ok(qemu)
    }
}

impl fmt::Display for Emulator<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} with {}M of RAM", self.machine.board, self.memory)
    }
}

/// The address on loopback that QEMU forwards to the board's API.
pub(super) struct ApiPort {
    pub(super) address: SocketAddr,
    /// Keeps Linux from giving the port to another program. QEMU can bind it too, because this socket does not listen.
    _reservation: Option<TcpSocket>,
}

impl ApiPort {
    /// Reserves a port, or any free one.
    pub(super) fn reserve(port: Option<u16>) -> Result<Self> {
        let wanted = SocketAddr::from((Ipv4Addr::LOCALHOST, port.unwrap_or(0)));
        let socket = TcpSocket::new_v4().and_then(|socket| {
            socket.set_reuseaddr(true)?;
            socket.bind(wanted)?;
            Ok(socket)
        });

        let socket = socket.with_context(|| format!("cannot use {wanted} for the API; choose another --port"))?;
        Ok(Self { address: socket.local_addr()?, _reservation: cfg!(target_os = "linux").then_some(socket) })
    }
}

/// Returns a path as the value of an option of QEMU. It is absolute, so that a colon does not select a protocol.
fn escape(path: &Path) -> Result<String> {
    let path = std::path::absolute(path)?;
    let text = path.to_str().with_context(|| format!("{}: the path is not UTF-8; use another", path.display()))?;
    Ok(text.replace(',', ",,"))
}

/// Parses a size into MiB. The units are binary with and without `i`, as in QEMU.
fn parse_memory(text: &str) -> Result<u32, &'static str> {
    let number = text.trim_end_matches(|character: char| character.is_ascii_alphabetic());
    let unit = match text[number.len()..].to_ascii_lowercase().as_str() {
        "" | "m" | "mb" | "mi" | "mib" => Some(1),
        "g" | "gb" | "gi" | "gib" => Some(1024),
        _ => None,
    };

    let size = number.parse::<u32>().ok().zip(unit).and_then(|(number, unit)| number.checked_mul(unit));
    size.ok_or("expected a whole number of megabytes or gigabytes, such as 128M or 1G")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_has_the_units_of_qemu_and_kubernetes() {
        for (text, size) in [("128M", 128), ("128", 128), ("160Mi", 160), ("1G", 1024), ("2gib", 2048)] {
            assert_eq!(parse_memory(text), Ok(size), "{text}");
        }
        for text in ["", "M", "-1M", "1.5G", "64k", "4194304G", "1 G", "1é"] {
            assert!(parse_memory(text).is_err(), "{text}");
        }
    }
}
