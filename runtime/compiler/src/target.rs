//! Compilation targets: the architectures that nodes run on.

use std::fmt;
use std::str::FromStr;

/// Version of the compiled code format, which is wasmtime's full version. Code with another version is rejected: a patch
/// release can change the format, or fix a fault in the generated code.
pub const ENGINE_VERSION: &str = "48.0.12";

/// A target architecture.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Target {
    /// x86-64.
    X86_64,
    /// 64-bit Arm.
    Aarch64,
    /// 64-bit RISC-V (RV64GC).
    Riscv64,
    /// 32-bit machines, which have no native backend and use the Pulley interpreter.
    Pulley32,
    /// Other 64-bit machines, which use the Pulley interpreter.
    Pulley64,
}

/// Error returned for an unknown target name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown target `{0}`; supported targets: {list}", list = Target::list())]
pub struct UnknownTarget(pub String);

impl Target {
    /// Names of all targets. The first name for a target is the canonical one.
    const NAMES: &[(&str, Self)] = &[
        ("x86_64", Self::X86_64),
        ("amd64", Self::X86_64),
        ("aarch64", Self::Aarch64),
        ("arm64", Self::Aarch64),
        ("riscv64", Self::Riscv64),
        ("pulley32", Self::Pulley32),
        ("armv7", Self::Pulley32),
        ("pulley64", Self::Pulley64),
    ];

    /// Returns the target of this machine.
    pub const fn here() -> Self {
        if cfg!(target_pointer_width = "32") {
            Self::Pulley32
        } else if cfg!(target_arch = "x86_64") {
            Self::X86_64
        } else if cfg!(target_arch = "aarch64") {
            Self::Aarch64
        } else if cfg!(target_arch = "riscv64") {
            Self::Riscv64
        } else {
            Self::Pulley64
        }
    }

    /// Returns the canonical name.
    pub fn name(self) -> &'static str {
        Self::NAMES.iter().find(|(_, target)| *target == self).map_or("", |(name, _)| name)
    }

    /// Returns the target triple.
    #[cfg(feature = "cross")]
    pub(crate) fn triple(self) -> &'static str {
        match self {
            Self::X86_64 => "x86_64-unknown-linux-gnu",
            Self::Aarch64 => "aarch64-unknown-linux-gnu",
            Self::Riscv64 => "riscv64gc-unknown-linux-gnu",
            Self::Pulley32 => "pulley32",
            Self::Pulley64 => "pulley64",
        }
    }

    fn list() -> String {
        Self::NAMES.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ")
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Target {
    type Err = UnknownTarget;

    fn from_str(name: &str) -> Result<Self, UnknownTarget> {
        let known = Self::NAMES.iter().find(|(known, _)| *known == name);
        known.map(|(_, target)| *target).ok_or_else(|| UnknownTarget(name.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn engine_version_is_the_required_wasmtime() {
        let manifest = include_str!("../../../Cargo.toml");
        assert!(manifest.contains(&format!("\nwasmtime = {{ version = \"={ENGINE_VERSION}\"")));
    }

    #[test]
    fn target_names_round_trip() {
        for (name, target) in Target::NAMES {
            assert_eq!(name.parse(), Ok(*target));
            assert_eq!(target.to_string().parse(), Ok(*target));
        }
        let error = "sparc".parse::<Target>().expect_err("no target").to_string();
        assert_eq!(
            error,
            "unknown target `sparc`; supported targets: x86_64, amd64, aarch64, arm64, riscv64, pulley32, armv7, pulley64"
        );
    }
}
