//! Lists the contents of a release binary, for its SBOM and licence notices.

use anyhow::Result;

use super::binary::Target;
use crate::boards::cross::Cross;
use crate::run::root;
use crate::sbom::{Documents, Features, Inventory, Kind, Program};

/// Returns the documents for the archives of a target.
pub(super) fn documents(target: &Target) -> Result<Documents> {
    let mut inventory =
        Inventory::new(Kind::Application, &format!("husk-{}", target.triple), env!("CARGO_PKG_VERSION"));
    let husk = Program { package: "husk", features: Features::Default };
    inventory.add_programs(&root().join("Cargo.toml"), target.triple, &[husk])?;

    inventory.add_rust()?;
    // The built-in guests may come from another compiler.

    let gcc = Cross::with_glibc(target.architecture)?.gcc;
    inventory.add_glibc(gcc)?;
    inventory.add_libgcc(gcc)?;
    inventory.render()
}
