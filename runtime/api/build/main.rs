//! Generates the schema's tables and the typed views from `schema/schema.txt`.

mod model;
mod tables;
mod views;

use std::path::PathBuf;
use std::{env, fs, io};

const SOURCE: &str = "schema/schema.txt";

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed={SOURCE}");
    let out = PathBuf::from(env::var_os("OUT_DIR").ok_or_else(|| io::Error::other("OUT_DIR is not set"))?);
    let text = fs::read_to_string(SOURCE)?;
    let structs = model::parse(&text);

    fs::write(out.join("tables.rs"), tables::generate(&structs))?;
    fs::write(out.join("views.rs"), views::generate(&structs))
}
