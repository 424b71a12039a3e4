//! Which board is tried, as `cargo xtask boards test` describes it.

use std::sync::LazyLock;

use serde::Deserialize;

/// The one of this run.
pub(crate) static KIND: LazyLock<Kind> = LazyLock::new(|| {
    let description = std::env::var_os("HUSK_BOARD").expect("HUSK_BOARD names a description of a board");
    serde_json::from_slice(&std::fs::read(description).expect("a file")).expect("a description")
});

#[derive(Deserialize)]
pub(crate) struct Kind {
    /// The emulator and its arguments, with `DISK` for its disk, without memory and network.
    pub(crate) command: Vec<String>,
    pub(crate) memory: String,
    /// What guests are compiled to.
    pub(crate) code: String,
    modules: Vec<String>,
    pub(crate) has_compiler: bool,
    pub(crate) budget: Budget,
}

/// Of its `budget.toml`, for the run-only husk.
#[derive(Deserialize)]
pub(crate) struct Budget {
    pub(crate) memory: String,
    pub(crate) idle: Option<u64>,
    pub(crate) boot: Option<f64>,
}

impl Kind {
    /// Whether its kernel has a module.
    pub(crate) fn has(&self, module: &str) -> bool {
        self.modules.iter().any(|known| known == module)
    }
}
