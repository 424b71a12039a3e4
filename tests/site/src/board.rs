//! The emulated gateway: its power, its network and its USB serial adapter.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use husk_control_plane::Process;
use serde::Deserialize;
use serde_json::json;
use tempfile::TempDir;

use crate::Options;
use crate::monitor::Monitor;
use crate::wait::{read_log, wait_for_log, wait_until};

/// Two controllers on one CAN bus, and a USB host.
const BUSES: &str = "-object can-bus,id=bus -device kvaser_pci,canbus=bus -device kvaser_pci,canbus=bus \
                     -device qemu-xhci,id=usb";
/// Number of USB 2 ports of the host.
const USB_PORTS: u32 = 4;

/// The parts of a board's description that the site uses.
#[derive(Deserialize)]
pub struct Machine {
    /// The emulator's command line, with `DISK` in place of the disk, and without memory and network options.
    command: Vec<String>,
    memory: String,
    /// The compilation target for guests.
    pub(crate) code: String,
    /// The kernel modules of the image.
    modules: Vec<String>,
}

impl Machine {
    pub(crate) fn has_can_driver(&self) -> bool {
        self.modules.iter().any(|module| module == "kvaser_pci")
    }

    pub(crate) fn read(path: &Path) -> Result<Self> {
        let description = fs::read(path).with_context(|| format!("could not read {}", path.display()))?;
        serde_json::from_slice(&description).with_context(|| format!("{} is invalid", path.display()))
    }
}

/// A TCP port that crosses the boundary of the board's network.
pub enum Forward {
    /// Connections to the port `from` on loopback reach the board's port `to`.
    ToBoard {
        /// The port on loopback.
        from: u16,
        /// The board's port.
        to: u16,
    },
    /// The board's connections to `from` reach the port `to` on loopback.
    FromBoard {
        /// An unused address in 10.0.2.0/24, with a port.
        from: &'static str,
        /// The port on loopback.
        to: u16,
    },
}

/// A board, which is on or off.
pub struct Board {
    /// The forwarded ports, from the next boot on.
    pub forwards: Vec<Forward>,
    /// The image of the data partition.
    pub disk: PathBuf,
    /// Options of `-drive` that replace `file=` and the path of [`disk`](Self::disk), from the next boot on.
    pub drive_options: Option<String>,
    /// Additional arguments for the emulator, from the next boot on.
    pub extra_args: Vec<String>,
    /// The port on loopback that carries the serial line, from the next time that the adapter is connected.
    pub meter_port: u16,
    machine: Machine,
    dir: PathBuf,
    relay: PathBuf,
    /// Holds the monitor's socket, whose path must be short.
    sockets: TempDir,
    is_plugged: bool,
    /// Number of times that the adapter has been unplugged. It selects the next USB port.
    unplugs: u32,
    running: Option<(Process, Monitor)>,
}

impl Board {
    pub(crate) fn new(machine: Machine, options: &Options, disk: PathBuf, meter_port: u16) -> Result<Self> {
        Ok(Self {
            forwards: Vec::new(),
            disk,
            drive_options: None,
            extra_args: Vec::new(),
            machine,
            dir: options.dir.clone(),
            relay: options.relay.clone(),
            sockets: tempfile::tempdir()?,
            meter_port,
            is_plugged: true,
            unplugs: 0,
            running: None,
        })
    }

    /// Returns the file with the console output of the current or last boot.
    pub fn console(&self) -> PathBuf {
        self.dir.join("console.log")
    }

    /// Returns the framing that the board's driver last set on the adapter, such as `8E1`.
    pub fn adapter_framing(&self) -> Option<String> {
        let trace = read_log(&self.dir.join("adapter.log"));
        let (_, settings) = trace.lines().next_back()?.split_once("parity ")?;
        let values: Vec<&str> = settings.split(", ").filter_map(|setting| setting.rsplit(' ').next()).collect();
        let [parity, data_bits, stop_bits] = values[..] else { return None };
        Some(format!("{data_bits}{parity}{stop_bits}"))
    }

    /// Powers the board on, unless it is on.
    pub fn power_on(&mut self) -> Result<()> {
        if self.running.is_some() {
            return Ok(());
        }

        let socket = self.sockets.path().join("monitor");
        fs::write(self.console(), "")?;
        let mut emulator = Process::spawn(self.command(&socket)?, &self.console());

        let mut monitor = None;
        wait_until("QEMU's monitor", || {
            emulator.assert_running();
            monitor = Monitor::connect(&socket).ok();
            Ok(monitor.is_some())
        })?;
        self.running = monitor.map(|monitor| (emulator, monitor));

        if self.is_plugged { self.add_adapter() } else { Ok(()) }
    }

    fn command(&self, monitor: &Path) -> Result<Command> {
        let drive = self.drive_options.clone().unwrap_or_else(|| format!("file={}", escape(&self.disk)));
        let mut args = self.machine.command.iter().map(|arg| arg.replace("file=DISK", &drive));
        let mut emulator = Command::new(args.next().context("the board's description has no command")?);
        emulator.args(args).args(["-m", &self.machine.memory]).args(BUSES.split_whitespace());

        // Without `restrict`, pods would reach the workstation's network.
        let mut network = String::from("user,id=net,restrict=on");
        for forward in &self.forwards {
            network += &match forward {
                Forward::ToBoard { from, to } => format!(",hostfwd=tcp:127.0.0.1:{from}-:{to}"),
                Forward::FromBoard { from, to } => format!(",guestfwd=tcp:{from}-cmd:./relay relay {to}"),
            };
        }
        emulator.args(["-netdev", &network, "-device", "virtio-net-device,netdev=net"]);

        // QEMU splits the command at spaces, which the real path may contain.
        let link = self.dir.join("relay");
        if !link.exists() {
            std::os::unix::fs::symlink(&self.relay, link)?;
        }

        emulator.arg("-qmp").arg(format!("unix:{},server=on,wait=off", escape(monitor)));
        emulator.args(["-trace", "usb_serial_set_data", "-D", "adapter.log"]);
        emulator.args(&self.extra_args).current_dir(&self.dir);
        Ok(emulator)
    }

    /// Cuts the power.
    pub fn power_off(&mut self) {
        self.running = None;
    }

    /// Waits until the agent is ready and the board has an address.
    pub fn wait_for_network(&self) -> Result<()> {
        ensure!(self.running.is_some(), "the board is off");
        wait_for_log(&self.console(), "the agent is ready")?;
        wait_for_log(&self.console(), "eth0: 10.0.2.15/24")
    }

    /// Returns whether the meter's adapter is plugged in.
    pub fn is_plugged(&self) -> bool {
        self.is_plugged
    }

    /// Unplugs the meter's adapter, unless it is unplugged.
    pub fn unplug(&mut self) -> Result<()> {
        if !self.is_plugged {
            return Ok(());
        }

        let id = self.adapter_id();
        self.is_plugged = false;
        self.unplugs += 1;

        let Some((_, monitor)) = &mut self.running else { return Ok(()) };
        // QEMU 7.2 crashes if data arrives while it deletes the adapter.
        monitor.disconnect(&id)?;
        monitor.execute("device_del", &json!({"id": id}))?;
        // QEMU releases the device's back end a moment later.
        wait_until("the adapter's removal", || Ok(monitor.execute("chardev-remove", &json!({"id": id})).is_ok()))
    }

    /// Plugs the adapter into the next USB port, unless it is plugged in.
    pub fn plug(&mut self) -> Result<()> {
        if self.is_plugged {
            return Ok(());
        }

        self.is_plugged = true;
        self.add_adapter()
    }

    fn add_adapter(&mut self) -> Result<()> {
        let id = self.adapter_id();
        let Some((_, monitor)) = &mut self.running else { return Ok(()) };

        let meter = json!({"type": "inet", "data": {"host": "127.0.0.1", "port": self.meter_port.to_string()}});
        let backend = json!({"type": "socket", "data": {"addr": meter, "server": false, "nodelay": true}});
        monitor.execute("chardev-add", &json!({"id": id, "backend": backend}))?;

        let port = (self.unplugs % USB_PORTS + 1).to_string();
        let adapter =
            json!({"driver": "usb-serial", "id": id, "chardev": id, "bus": "usb.0", "port": port, "serial": "METER"});
        monitor.execute("device_add", &adapter).map(drop)
    }

    fn adapter_id(&self) -> String {
        format!("adapter{}", self.unplugs)
    }
}

/// Returns a path as the value of an option of QEMU.
fn escape(path: &Path) -> String {
    path.display().to_string().replace(',', ",,")
}
