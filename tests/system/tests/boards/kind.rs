//! The board under test, as `cargo xtask boards test` describes it.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::LazyLock;

use husk_update::Release;
use serde::Deserialize;

/// Description of the board in this test run.
pub(crate) static BOARD_SPEC: LazyLock<BoardSpec> = LazyLock::new(|| {
    let description = std::env::var_os("HUSK_BOARD").expect("HUSK_BOARD names a description of a board");
    serde_json::from_slice(&std::fs::read(description).expect("a file")).expect("a description")
});

#[derive(Deserialize)]
pub(crate) struct BoardSpec {
    /// Emulator command line, with `DISK` as a placeholder for the disk and without memory and network options.
    pub(crate) command: Vec<String>,
    /// The same for the image without a compiler.
    pub(crate) run_only_command: Vec<String>,
    /// Default RAM size, as the emulator's `-m` option takes it.
    pub(crate) memory: String,
    /// Compilation target for guests.
    pub(crate) code: String,
    modules: Vec<String>,
    pub(crate) has_simulated_radios: bool,
    pub(crate) budget: Budget,
    /// The `husk` in the board's initramfs.
    pub(crate) executable: PathBuf,
    pub(crate) u_boot: UBoot,
    /// The emulator's model of a network interface.
    pub(crate) network_device: String,
    pub(crate) kit: PathBuf,
    pub(crate) uefi: Option<Uefi>,
}

/// The programs for a board that boots through UEFI.
#[derive(Deserialize)]
pub(crate) struct Uefi {
    /// The directory of each firmware package.
    pub(crate) firmware: BTreeMap<String, PathBuf>,
    /// The command that starts a QEMU with an i.MX 8M, or for a PC with eMMC.
    pub(crate) newer_qemu: Option<Vec<String>>,
    /// `virt-fw-vars`.
    pub(crate) enroller: PathBuf,
}

/// Description of the same board with a whole card, which U-Boot boots.
#[derive(Deserialize)]
pub(crate) struct UBoot {
    pub(crate) command: Vec<String>,
    pub(crate) memory: String,
    /// The image of everything on the card before the data partition.
    pub(crate) system: PathBuf,
    /// The same for release 2.
    pub(crate) released_system: PathBuf,
    /// The content of slot A.
    pub(crate) slot: PathBuf,
    pub(crate) release: Release,
}

/// Limits from the board's `budget.toml`.
#[derive(Deserialize)]
pub(crate) struct Budget {
    /// RAM with which the example pod `edge-gateway` must run, such as `96M`.
    pub(crate) memory: String,
    /// Maximum size of `husk` plus the anonymous memory of all processes of an idle board, in bytes.
    pub(crate) footprint: Option<u64>,
    /// Maximum proportional set size of an idle agent, in bytes.
    pub(crate) idle: Option<u64>,
    /// Maximum time from the start of PID 1 to the first pod, in seconds.
    pub(crate) boot: Option<f64>,
}

impl BoardSpec {
    /// Returns whether the board's kernel has this module.
    pub(crate) fn has_kernel_module(&self, module: &str) -> bool {
        self.modules.iter().any(|known| known == module)
    }
}
