//! Converts code from this wasmtime to the format of the firmware's, which is 48.0.10.
//!
//! Firmware executes signed bundles in place in flash, so it cannot convert the released ones, and keeps their engine.
//! The bytecode, the layout of an instance and the runtime's functions are the same in both versions. Only the metadata
//! differs, and it only shrinks, so each section is edited in place. wasmtime ignores the zeros that then end it.

use anyhow::{Context, Result, ensure};
use object::read::elf::ElfFile64;
use object::{Endianness, Object as _, ObjectSection as _};
use wasmtime_environ::obj::{ELF_WASM_ENGINE, ELF_WASMTIME_INFO};
use wasmtime_environ::{FlagValue, Module};

/// The Cranelift settings that the firmware's wasmtime does not know, and would reject.
const NEW_FLAGS: &[&str] = &["enable_licm"];

/// The start of the section with the engine's settings: a format version, wasmtime's version, the target and its flags.
type Settings<'a> = (u8, &'a str, &'a str, Vec<(&'a str, FlagValue<'a>)>);

/// Converts the result of `precompile_module`.
pub fn convert(code: &mut [u8]) -> Result<()> {
    edit_section(code, ELF_WASM_ENGINE, without_new_flags)?;
    edit_section(code, ELF_WASMTIME_INFO, without_component_internal)
}

fn edit_section(code: &mut [u8], name: &str, edit: fn(&[u8]) -> Result<Vec<u8>>) -> Result<()> {
    let elf = ElfFile64::<Endianness>::parse(&*code).map_err(|error| anyhow::anyhow!("{error}"))?;
    let range = elf.section_by_name(name).and_then(|section| section.file_range());
    let (offset, size) = range.with_context(|| format!("the compiled code has no section {name}"))?;
    let section = &mut code[usize::try_from(offset)?..][..usize::try_from(size)?];

    let mut edited = edit(section).with_context(|| format!("cannot convert the section {name} for the firmware"))?;
    ensure!(edited.len() <= section.len(), "the section {name} has grown in its conversion");
    edited.resize(section.len(), 0);
    section.copy_from_slice(&edited);
    Ok(())
}

fn without_new_flags(section: &[u8]) -> Result<Vec<u8>> {
    let ((format, version, target, mut flags), rest) = postcard::take_from_bytes::<Settings<'_>>(section)?;
    flags.retain(|(name, _)| !NEW_FLAGS.contains(name));

    Ok([&postcard::to_allocvec(&(format, version, target, flags))?, rest].concat())
}

/// Removes the field `component_internal` from the module's description, which starts the section.
fn without_component_internal(section: &[u8]) -> Result<Vec<u8>> {
    let (mut module, _) = postcard::take_from_bytes::<Module>(section)?;

    // The field is the only byte that changes with its value.
    let original = postcard::to_allocvec(&module)?;
    ensure!(section.starts_with(&original), "the module's description has more than one encoding");
    module.component_internal = !module.component_internal;
    let changed = postcard::to_allocvec(&module)?;
    let field = original.iter().zip(&changed).position(|(before, after)| before != after).context("no such field")?;

    Ok([&section[..field], &section[field + 1..]].concat())
}

#[cfg(test)]
mod tests {
    /// Compare the sources of both versions before changing this. docs/dev/releasing.md lists the parts that matter.
    #[test]
    fn conversion_was_reviewed_for_these_versions() {
        assert_eq!(husk_engine::ENGINE_VERSION, "48.0.12");
        assert!(include_str!("../../../boards/mcu/Cargo.toml").contains("\nwasmtime = { version = \"=48.0.10\""));
    }
}
