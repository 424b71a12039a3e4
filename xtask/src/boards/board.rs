//! A Linux board's description, read from its directory.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::run::{root, target_dir};

/// The contents of a `board.toml`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Board {
    #[serde(skip)]
    pub(super) name: String,
    pub(super) summary: String,
    /// Rust target triple.
    pub(super) target: String,
    /// Target that guests are compiled for, as named by `husk bundle build --target`.
    pub(super) code: String,
    pub(super) kernel: Kernel,
    pub(super) machine: Machine,
    /// SD card layout. Set only for real boards, which boot from a card.
    pub(super) card: Option<Card>,
    /// The board's radio, if it has one.
    pub(super) wifi: Option<super::wifi::Wifi>,
    /// Whether the image includes Wi-Fi support, as requested with `--wifi`.
    #[serde(skip)]
    pub(super) with_wifi: bool,
    /// Whether the programs support WASI 0.3, as requested with `--wasi-p3`.
    #[serde(skip)]
    pub(super) with_p3: bool,
    /// The agent's `husk.devices` setting.
    pub(super) devices: Option<serde_json::Value>,
    #[serde(skip)]
    pub(super) budget: Budget,
    #[serde(skip)]
    pub(super) optimization: Optimization,
}

/// The trade-off between build time and size of an image.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Optimization {
    /// As released. The budgets apply to this build.
    #[default]
    Full,
    /// Without link-time optimisation.
    Quick,
}

/// The boot loader, and the contents of a slot in addition to the kernel and the initramfs.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Card {
    /// Set if the firmware of a Raspberry Pi boots the board.
    pub(super) firmware: Option<Firmware>,
    /// Set if U-Boot boots the board.
    pub(super) u_boot: Option<UBoot>,
    /// Set if the board boots through UEFI.
    pub(super) uefi: Option<Uefi>,
    /// Maps a path in a slot to a path among the kernel's device trees.
    #[serde(default)]
    pub(super) device_trees: BTreeMap<String, String>,
    /// Aliases that are added to the device trees, with the paths of their nodes.
    #[serde(default)]
    pub(super) aliases: BTreeMap<String, String>,
    /// The same for the labels to which overlays refer.
    #[serde(default)]
    pub(super) labels: BTreeMap<String, String>,
    /// The Debian package with the kernel's device tree bindings, if the board has built-in overlays.
    pub(super) bindings: Option<String>,
    /// Address of a memory region that survives a reset, for kernel crash logs.
    pub(super) ramoops: Option<u32>,
}

/// Settings for EFI Boot Guard.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Uefi {
    /// The kernel command line.
    pub(super) options: String,
    /// UEFI's name of the architecture, such as `x64`.
    pub(super) suffix: String,
    /// Prefixes of the paths of the kernel's device trees that the kit offers.
    #[serde(default)]
    pub(super) trees: Vec<String>,
    /// Instructions of the kernel's stub, and those that replace them.
    pub(super) patch: Option<[Vec<u32>; 2]>,
}

/// A directory of firmware files in a Debian package.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Firmware {
    pub(super) package: String,
    pub(super) suite: String,
    pub(super) folder: String,
    /// The files that belong on the selector partition.
    pub(super) selector: Vec<String>,
    /// The files that belong in each slot.
    pub(super) slot: Vec<String>,
}

/// Settings of the U-Boot script in a slot.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct UBoot {
    /// The kernel command line.
    pub(super) options: String,
    /// U-Boot's name of the watchdog that it starts before a trial.
    pub(super) watchdog: Option<String>,
}

/// Resource budgets for husk on a board. `budget.toml` documents each value.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Budget {
    /// Maximum size in bytes of `husk`.
    pub(super) run_only: u64,
    /// Maximum size in bytes of `husk-compiler`.
    pub(super) compiler: u64,
    pub(super) running: Option<Running>,
}

/// The budgets that can be checked only on a running board.
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Running {
    /// RAM with which the example pod `edge-gateway` must run, such as `96M`.
    memory: String,
    /// Maximum size of `husk` plus the anonymous memory of all processes of an idle board, in bytes.
    pub(super) footprint: Option<u64>,
    /// Maximum proportional set size of an idle agent, in bytes. It omits the unmapped pages of the executable.
    idle: Option<u64>,
    /// Maximum time from the start of PID 1 to the first pod, in seconds.
    boot: Option<f64>,
}

/// Source of a board's kernel.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Kernel {
    /// Metapackage that depends on the latest kernel.
    pub(super) package: String,
    pub(super) suite: String,
    pub(super) architecture: String,
    /// Kernel modules to load at boot.
    #[serde(default)]
    pub(super) modules: Vec<String>,
    /// Kernel modules for the slot, which are loaded when their devices appear.
    #[serde(default, rename = "on-demand")]
    pub(super) on_demand: Vec<String>,
    /// Modules from `boards/linux/modules` to compile for this kernel and load after `modules`.
    #[serde(default)]
    pub(super) own: Vec<String>,
}

/// How to start a board under QEMU. Most fields are filled in from the machine that `husk card run` boots.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Machine {
    /// The board whose machine and firmware stand in for this one's.
    model: Option<String>,
    /// Debian packages that provide the emulator.
    pub(super) packages: Vec<String>,
    /// Emulator command. `DISK` stands for the disk image, and paths are relative to the board's output directory.
    pub(super) command: Vec<String>,
    /// Kernel name of the serial console. Set only for `virt` machines, whose command gets kernel options appended.
    pub(super) console: Option<String>,
    /// Packages of the kernel's suite with firmware. In arguments, `{NAME}` stands for the directory of one.
    pub(super) firmware: Vec<String>,
    /// RAM, if it differs from that for a card.
    pub(super) memory: String,

    /// RAM with which a whole card boots.
    #[serde(skip)]
    pub(super) card_memory: String,
    /// Emulator arguments with which the machine starts U-Boot. The last is its path.
    #[serde(skip)]
    pub(super) u_boot: Vec<String>,
    /// The same for EDK2.
    #[serde(skip)]
    pub(super) edk2: Vec<String>,
    /// The emulator's model of a network interface, if the board has one.
    #[serde(skip)]
    pub(super) network_device: Option<&'static str>,
}

impl Machine {
    /// Fills in the definition that `husk card run` uses. A machine that it cannot boot has its own `command`.
    fn complete(&mut self, board: &str, is_uefi: bool) -> Result<()> {
        let Some(shared) = husk_card::Machine::for_board(self.model.as_deref().unwrap_or(board)) else {
            ensure!(!self.command.is_empty(), "{board}: husk-card has no such machine; set machine.model or .command");
            return Ok(());
        };

        let arguments = |firmware: &husk_card::Firmware| {
            let is_unpacked = self.firmware.iter().any(|name| name == firmware.package);
            let dir = if is_unpacked { format!("{{{}}}", firmware.package) } else { String::new() };
            Vec::from_iter(firmware.arguments.iter().map(ToString::to_string).chain([dir + firmware.path]))
        };
        self.command = [vec![shared.program.into()], shared.arguments("DISK")].concat();
        self.packages = vec![shared.package.into()];
        if is_uefi {
            self.edk2 = arguments(&shared.firmware);
            self.u_boot = shared.other_firmware.as_ref().map(arguments).unwrap_or_default();
        } else {
            self.u_boot = arguments(&shared.firmware);
            self.packages.push(shared.firmware.package.into());
        }

        self.card_memory = format!("{}M", shared.memory);
        if self.memory.is_empty() {
            self.memory.clone_from(&self.card_memory);
        }
        match self.model {
            Some(_) => self.command.append(&mut self.u_boot),
            None => self.network_device = Some(shared.network_device()),
        }
        Ok(())
    }
}

/// Returns the directory that contains all Linux boards.
pub(super) fn boards_dir() -> PathBuf {
    root().join("boards/linux")
}

impl Board {
    pub(super) fn all() -> Result<Vec<Self>> {
        let entries = boards_dir().read_dir().context("boards/linux")?;
        let mut names: Vec<_> = entries
            .flatten()
            .filter(|entry| entry.path().join("board.toml").is_file())
            .map(|entry| entry.file_name().to_string_lossy().into_owned())
            .collect();
        names.sort();
        names.iter().map(|name| Self::read(name)).collect()
    }

    fn read(name: &str) -> Result<Self> {
        let board_dir = boards_dir().join(name);
        let budget = read(&board_dir.join("budget.toml"))?;
        let mut board = Self { name: name.into(), budget, ..read(&board_dir.join("board.toml"))? };

        let is_uefi = board.uefi().is_some();
        board.machine.complete(name, is_uefi)?;
        Ok(board)
    }

    pub(super) fn find(name: &str) -> Result<Self> {
        let found = Self::all()?.into_iter().find(|board| board.name == name);
        found.with_context(|| format!("unknown board {name:?}; see `cargo xtask boards list`"))
    }

    /// Selects how the board is built.
    pub(super) fn set_optimization(&mut self, optimization: Optimization) {
        self.optimization = optimization;
        // Some tests boot with the RAM of the budget, which is too little for a larger image.
        if let (Optimization::Quick, Some(running)) = (optimization, &mut self.budget.running) {
            running.memory.clone_from(&self.machine.memory);
        }
    }

    /// Returns the settings for UEFI, if the board boots through it.
    pub(super) fn uefi(&self) -> Option<&Uefi> {
        self.card.as_ref()?.uefi.as_ref()
    }

    /// Returns whether QEMU emulates enough of the board for its tests.
    pub(super) fn is_testable(&self) -> bool {
        self.card.is_none() || self.uefi().is_some()
    }

    /// Returns the board's output directory.
    pub(super) fn output(&self) -> PathBuf {
        target_dir().join("boards").join(&self.name)
    }

    /// Returns the root file system directories: the shared one, then the board's own.
    pub(super) fn rootfs(&self) -> [PathBuf; 2] {
        [boards_dir().join("rootfs"), boards_dir().join(&self.name).join("rootfs")]
    }
}

pub(super) fn read<T: DeserializeOwned>(path: &Path) -> Result<T> {
    let text = fs::read_to_string(path).with_context(|| format!("{}", path.display()))?;
    toml::from_str(&text).with_context(|| format!("{}", path.display()))
}
