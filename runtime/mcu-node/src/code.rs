//! The custom section `husk-board`, in which a module carries its signed code for boards.
//!
//! The module stays an ordinary one, so any tool can push it and a Linux node runs it. The section holds, in postcard
//! format: the version, the SHA-256 of the module without the section, its [`Module`], and the bundle of code.

use anyhow::{Context as _, Result, ensure};
use sha2::{Digest as _, Sha256};
use wasmparser::BinaryReader;

use crate::encode::Module;

const SECTION: &str = "husk-board";
const VERSION: u8 = 1;
/// The magic number and the version of a core module.
const HEADER: &[u8] = b"\0asm\x01\0\0\0";
const REMEDY: &str = "run `husk board sign` on it, and publish it again";

type Content<'a> = (u8, [u8; 32], Module, &'a [u8]);

/// Returns a module without the section, and the content of that.
fn split(binary: &[u8]) -> Result<(Vec<u8>, Option<&[u8]>)> {
    let sections = binary.strip_prefix(HEADER);
    let sections =
        sections.context("it is no core module, and a board runs nothing else: build it for wasm32v1-none")?;
    let mut reader = BinaryReader::new(sections, 0);
    let mut plain = HEADER.to_vec();
    let mut content = None;

    while !reader.eof() {
        let start = reader.current_position();
        let is_custom = reader.read_u8()? == 0;
        let mut section = reader.read_reader()?;
        match is_custom && section.read_string()? == SECTION {
            true => content = Some(section.read_bytes(section.bytes_remaining())?),
            false => plain.extend(&sections[start..reader.current_position()]),
        }
    }
    Ok((plain, content))
}

/// Returns a module without its code for boards.
pub fn without_code(binary: &[u8]) -> Result<Vec<u8>> {
    Ok(split(binary)?.0)
}

/// Appends the section to a module that has none.
pub fn with_code(plain: &[u8], module: &Module, code: &[u8]) -> Result<Vec<u8>> {
    let digest: [u8; 32] = Sha256::digest(plain).into();
    // postcard writes lengths in LEB128, as WebAssembly does.
    let section = postcard::to_allocvec(&(SECTION, VERSION, digest, module, code))?;
    Ok([plain, &[0], &postcard::to_allocvec(&section[..])?].concat())
}

/// Returns the properties and the signed code of a module.
pub fn read(binary: &[u8]) -> Result<(Module, &[u8])> {
    let (plain, content) = split(binary)?;
    let content = content.with_context(|| format!("the module has no code for boards: {REMEDY}"))?;
    ensure!(content.first() == Some(&VERSION), "its code for boards is from a later husk: update the gateway");

    let parsed = postcard::from_bytes::<Content<'_>>(content).ok().filter(|it| it.1[..] == Sha256::digest(plain)[..]);
    let (_, _, module, code) =
        parsed.with_context(|| format!("the module has changed since it was signed: {REMEDY}"))?;
    Ok((module, code))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn section_is_replaced_and_is_tied_to_its_module() {
        let plain = [HEADER, b"\0\x03\x01ab"].concat();
        let module = Module {
            number: 0,
            functions: ["_start".to_owned()].into(),
            memory: 1,
            heap: 2,
            handles_signals: true,
            has_mailbox: false,
            has_network: true,
        };
        let signed = with_code(&plain, &module, &[7; 300]).expect("a module");

        wasmparser::validate(&signed).expect("valid");
        assert_eq!(read(&signed).expect("code"), (module, &[7; 300][..]));
        assert_eq!(without_code(&signed).expect("a module"), plain);

        let changed = [&signed[..], b"\0\x02\x01c"].concat();
        for (binary, cause) in
            [(&plain[..], "has no code"), (&changed, "has changed"), (b"\0asm\x0d\0\x01\0", "no core module")]
        {
            assert!(read(binary).is_err_and(|error| error.to_string().contains(cause)), "{cause}");
        }
        (0..signed.len()).for_each(|length| assert!(read(&signed[..length]).is_err()));
    }
}
