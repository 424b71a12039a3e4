//! What the folder of a board says of it.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::run::{root, target_dir};

/// A board, as its file says.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Board {
    #[serde(skip)]
    pub(super) name: String,
    pub(super) summary: String,
    /// Rust's name of the machine.
    pub(super) target: String,
    /// What guests are compiled to, as `husk bundle build --target` calls it.
    pub(super) code: String,
    pub(super) kernel: Kernel,
    pub(super) machine: Machine,
    /// Of a real board, which starts from one.
    pub(super) card: Option<Card>,
    /// `husk.devices` of its agent.
    pub(super) devices: Option<serde_json::Value>,
    #[serde(skip)]
    pub(super) budget: Budget,
}

/// What a boot partition has beside kernel and initramfs.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Card {
    pub(super) firmware: Option<Firmware>,
    /// By their paths there: their paths among those of the kernel.
    pub(super) device_trees: BTreeMap<String, String>,
    /// The address of memory that keeps what it has over a reset, for the last words of a kernel.
    pub(super) ramoops: Option<u32>,
}

/// A folder of a package of Debian.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Firmware {
    pub(super) package: String,
    pub(super) component: String,
    pub(super) folder: String,
}

/// What husk may take of a board; `budget.toml` says what each figure is.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Budget {
    pub(super) run_only: u64,
    pub(super) with_compiler: u64,
    pub(super) running: Option<Running>,
}

/// The part of it that is seen only when the board is on.
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Running {
    memory: String,
    idle: Option<u64>,
    boot: Option<f64>,
}

/// Where its kernel comes from.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Kernel {
    /// The package that stands for the newest one.
    pub(super) package: String,
    pub(super) suite: String,
    pub(super) architecture: String,
    /// What is loaded beside it.
    pub(super) modules: Vec<String>,
    /// What of `boards/linux/modules` is compiled for it, and loaded after those.
    #[serde(default)]
    pub(super) own: Vec<String>,
}

/// How it is started under QEMU.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Machine {
    /// Debian's packages with the emulator.
    pub(super) packages: Vec<String>,
    /// `DISK` stands for the card, and paths are relative to what was built.
    pub(super) command: Vec<String>,
    /// The serial console, as the kernel calls it, of a machine `virt`: kernel, disk and network are added to its command.
    pub(super) console: Option<String>,
    pub(super) memory: String,
}

/// The folder with all boards.
pub(super) fn folder() -> PathBuf {
    root().join("boards/linux")
}

impl Board {
    pub(super) fn all() -> Result<Vec<Self>> {
        let entries = folder().read_dir().context("boards/linux")?;
        let mut names: Vec<_> = entries
            .flatten()
            .filter(|entry| entry.path().join("board.toml").is_file())
            .map(|entry| entry.file_name().to_string_lossy().into_owned())
            .collect();
        names.sort();
        names.iter().map(|name| Self::read(name)).collect()
    }

    fn read(name: &str) -> Result<Self> {
        let own = folder().join(name);
        Ok(Self { name: name.into(), budget: read(&own.join("budget.toml"))?, ..read(&own.join("board.toml"))? })
    }

    pub(super) fn find(name: &str) -> Result<Self> {
        let found = Self::all()?.into_iter().find(|board| board.name == name);
        found.with_context(|| format!("there is no board {name:?}; `cargo xtask boards list` shows them"))
    }

    /// Where what is made for it goes.
    pub(super) fn output(&self) -> PathBuf {
        target_dir().join("boards").join(&self.name)
    }

    /// A folder of files that every board has, and one of its own.
    pub(super) fn rootfs(&self) -> [PathBuf; 2] {
        [folder().join("rootfs"), folder().join(&self.name).join("rootfs")]
    }
}

pub(super) fn read<T: DeserializeOwned>(path: &Path) -> Result<T> {
    let text = fs::read_to_string(path).with_context(|| format!("{}", path.display()))?;
    toml::from_str(&text).with_context(|| format!("{}", path.display()))
}
