//! An emulated PC without virtio, whose disks, network interface, screen and serial port a test selects.

mod display;

use std::fs::{self, File};
use std::ops::{Deref, DerefMut};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::Command;

use husk_prerequisites::not_applicable;

use crate::boards::board::{Board, until};
use crate::boards::kind::BOARD_SPEC;
use crate::boards::monitor::Monitor;

/// Size of a blank disk, and of every SD card and eMMC, for which QEMU needs a power of two.
const DISK_SIZE: u64 = 4 << 30;
/// Offset of the settings partition, with either size of sector.
const SETTINGS_OFFSET: u64 = 560 << 20;
/// The file with the flash of the firmware. Without it, the next boot is that of a new PC.
pub(super) const VARIABLES: &str = "pc-variables.fd";

/// The way in which a disk is attached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bus {
    Emmc,
    Sd,
    Nvme,
    /// NVMe with sectors of 4096 bytes.
    Nvme4k,
    Ahci,
    Usb,
}

/// The model of the network interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Nic {
    E1000e,
    Rtl8139,
    Absent,
}

/// The peer of the first serial port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Com1 {
    /// The console of the [`Board`].
    Console,
    /// The PC has no serial port.
    Absent,
    /// A server at this port on loopback.
    Tcp(u16),
}

/// The source of the boot order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BootOrder {
    /// The first disk, as if it were chosen in the boot menu.
    FirstDisk,
    /// The variables that the firmware has kept from earlier boots.
    Firmware,
}

/// A disk and the file with its content.
#[derive(Clone, Debug)]
pub(super) struct Disk {
    pub(super) bus: Bus,
    pub(super) image: PathBuf,
}

impl Disk {
    pub(super) fn new(bus: Bus, image: &Path) -> Self {
        Self { bus, image: image.into() }
    }

    /// Creates a disk that contains only zeros.
    pub(super) fn blank(bus: Bus, image: &Path) -> Self {
        File::create(image).and_then(|file| file.set_len(DISK_SIZE)).expect("a disk image");
        Self::new(bus, image)
    }

    fn is_mmc(&self) -> bool {
        matches!(self.bus, Bus::Emmc | Bus::Sd)
    }

    /// Adds the disk to the emulator's command line.
    fn attach(&self, emulator: &mut Command, number: usize, order: BootOrder) {
        let id = format!("{:?}{number}", self.bus);
        let nvme = format!("nvme,serial={id}");
        let mut device = match self.bus {
            Bus::Emmc => "sdhci-pci -device emmc".into(),
            Bus::Sd => "sdhci-pci -device sd-card".into(),
            Bus::Nvme => nvme,
            Bus::Nvme4k => format!("{nvme},logical_block_size=4096,physical_block_size=4096"),
            Bus::Ahci => format!("ide-hd,bus=ide.{number}"),
            Bus::Usb => "usb-storage,removable=on".into(),
        };

        if self.is_mmc() {
            File::options().write(true).open(&self.image).and_then(|file| file.set_len(DISK_SIZE)).expect("resized");
        } else if number == 0 && order == BootOrder::FirstDisk {
            device += ",bootindex=1";
        }

        let drive = format!("file={},file.locking=off,format=raw,cache=unsafe,if=none,id={id}", self.image.display());
        emulator.args(["-drive", &drive, "-device"]).args(format!("{device},drive={id},id=disk-{id}").split(' '));
    }
}

/// A PC. Changes to its fields apply when it is next powered on.
pub(super) struct Pc {
    pub(super) board: Board,
    /// The disks, of which at most one is an SD card or an eMMC.
    pub(super) disks: Vec<Disk>,
    pub(super) boot_order: BootOrder,
    pub(super) nic: Nic,
    pub(super) com1: Com1,
    /// Whether a screen and a USB keyboard are attached.
    pub(super) has_screen: bool,
}

/// Returns whether the board under test is a PC, and reports the test as skipped otherwise.
pub(super) fn is_available() -> bool {
    let is_available = BOARD_SPEC.code == "x86_64" && cfg!(target_arch = "x86_64");
    if !is_available {
        not_applicable("the emulated PC needs a kit and a workstation with x86-64");
    }
    is_available
}

impl Pc {
    /// Creates a PC with the board's card, a network and a serial console.
    pub(super) fn new(board: Board, bus: Bus) -> Self {
        let disks = vec![Disk::new(bus, board.card.as_ref().expect("a card"))];
        Self {
            board,
            disks,
            boot_order: BootOrder::FirstDisk,
            nic: Nic::E1000e,
            com1: Com1::Console,
            has_screen: false,
        }
    }

    /// Powers the PC on.
    ///
    /// OVMF has no driver for SD cards and eMMC. It therefore boots their image as a USB drive, which is unplugged when
    /// the kernel starts. Such a PC cannot reboot by itself.
    pub(super) fn power_on(&mut self) {
        let first = self.disks[0].clone();
        let mut emulator = self.emulator();
        if first.is_mmc() {
            Disk::new(Bus::Usb, &first.image).attach(&mut emulator, 0, self.boot_order);
        }

        self.board.card = Some(first.image.clone());
        self.board.has_console = self.com1 == Com1::Console;
        self.board.spawn(emulator);

        if first.is_mmc() {
            let mut monitor = self.monitor();
            until("the kernel", || monitor.execute_hmp("info registers").contains("RIP=ffff").then_some(()));
            assert_eq!(monitor.execute_hmp("device_del disk-Usb0"), "");
        }
    }

    fn emulator(&self) -> Command {
        let uefi = BOARD_SPEC.uefi.as_ref().expect("a UEFI board");
        let qemu = uefi.newer_qemu.as_ref().expect("a QEMU with eMMC");
        let mut emulator = Command::new(&qemu[0]);
        emulator.args(&qemu[1..]);

        let firmware = uefi.firmware["ovmf"].join("usr/share/OVMF");
        let variables = self.workstation.path(VARIABLES);
        if !variables.exists() {
            fs::copy(firmware.join("OVMF_VARS_4M.fd"), &variables).expect("the firmware's variables");
        }
        for (file, is_read_only) in [(firmware.join("OVMF_CODE_4M.fd"), "on"), (variables, "off")] {
            emulator.arg("-drive").arg(format!("if=pflash,format=raw,readonly={is_read_only},file={}", file.display()));
        }

        let mut add = |args: &str| {
            emulator.args(args.split(' '));
        };
        // Without a PS/2 controller, keys can arrive only through USB.
        add("-M q35,i8042=off -cpu Westmere,+rdrand -nodefaults -display none -device qemu-xhci,p2=8,p3=8");
        add(&format!("-m {} -qmp unix:monitor,server=on,wait=off", self.memory));
        if self.has_screen {
            add("-device VGA,xres=1024,yres=768 -device usb-kbd");
        }

        match self.com1 {
            Com1::Console => add("-serial stdio"),
            Com1::Absent => {}
            Com1::Tcp(port) => {
                add(&format!("-chardev socket,id=com1,host=127.0.0.1,port={port},nodelay=on,logfile=com1"));
                add("-serial chardev:com1");
            }
        }

        if let Some(address) = self.address.filter(|_| self.nic != Nic::Absent) {
            let model = if self.nic == Nic::Rtl8139 { "rtl8139" } else { "e1000e" };
            add(&format!("-netdev {} -device {model},netdev=net,romfile=", self.network(address)));
        }

        self.disks.iter().enumerate().for_each(|(number, disk)| disk.attach(&mut emulator, number, self.boot_order));
        emulator.args(&self.extra_args);
        emulator
    }

    /// Connects to the emulator's monitor, which serves one client at a time.
    pub(super) fn monitor(&self) -> Monitor {
        Monitor::connect(&self.board)
    }

    /// Returns all that the PC, including its firmware, has sent to a [`Com1::Tcp`] since it was powered on.
    pub(super) fn com1_output(&self) -> Vec<u8> {
        fs::read(self.workstation.path("com1")).expect("the log of COM1")
    }

    /// Returns `status.txt` of the settings partition, unless it is absent or the PC is in the middle of changing the disk.
    pub(super) fn status_file(&self) -> Option<String> {
        let image = format!("{}@@{SETTINGS_OFFSET}", self.disks[0].image.display());
        let output = super::program("mtype").args(["-i", &image, "::status.txt"]).output().expect("mtype starts");
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Presses the power button, and waits until the PC is off.
    pub(super) fn press_power_button(&mut self) {
        self.monitor().execute_hmp("system_powerdown");
        self.wait_until_off();
    }

    /// Waits until the PC has powered itself off.
    pub(super) fn wait_until_off(&mut self) {
        until("the PC is off", || (!self.board.is_on()).then_some(()));
        self.cut();
    }
}

impl Deref for Pc {
    type Target = Board;

    fn deref(&self) -> &Board {
        &self.board
    }
}

impl DerefMut for Pc {
    fn deref_mut(&mut self) -> &mut Board {
        &mut self.board
    }
}

impl Drop for Pc {
    fn drop(&mut self) {
        if std::thread::panicking() && self.has_screen && self.board.is_on() {
            // A panic that left this function would abort the process, and leave the emulator running.
            eprintln!("{}", catch_unwind(AssertUnwindSafe(|| self.screen())).unwrap_or_default());
        }
    }
}
