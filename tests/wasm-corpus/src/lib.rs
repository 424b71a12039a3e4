//! WebAssembly modules that wasm-smith generates from fixed seeds, for differential tests.

#![forbid(unsafe_code)]

/// Returns the modules in the order of their seeds.
///
/// Each is a valid core module that has no imports, exports all its items, is deterministic and terminates.
pub fn modules() -> impl Iterator<Item = &'static [u8]> {
    let mut rest: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/corpus"));
    std::iter::from_fn(move || {
        let (length, content) = rest.split_first_chunk()?;
        let module;
        (module, rest) = content.split_at(u32::from_le_bytes(*length) as usize);
        Some(module)
    })
}
