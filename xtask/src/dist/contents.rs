//! Lists the contents of a release binary, for its SBOM and licence notices.

use anyhow::Result;

use super::binary::Target;
use crate::boards::cross::Cross;
use crate::run::{cargo, root};
use crate::sbom::{Documents, Features, Inventory, Kind, Program};
use crate::toolchain::{Toolchain, WASIP2};

/// Returns the documents for the archives of a target.
pub(super) fn documents(target: &Target) -> Result<Documents> {
    let mut inventory =
        Inventory::new(Kind::Application, &format!("husk-{}", target.triple), env!("CARGO_PKG_VERSION"));
    let husk = Program { package: "husk", features: Features::Default };
    inventory.add_programs(&root().join("Cargo.toml"), target.triple, &[husk])?;

    inventory.add_rust(&cargo())?;
    // The built-in guests may come from another compiler.
    inventory.add_rust(&Toolchain::require(WASIP2)?.cargo(WASIP2))?;

    let gcc = Cross::with_glibc(target.architecture)?.gcc;
    inventory.add_glibc(gcc)?;
    inventory.add_libgcc(gcc)?;
    inventory.render()
}
