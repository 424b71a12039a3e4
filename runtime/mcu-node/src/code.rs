//! The custom section `husk-board`, in which a module carries its signed code for boards.
//!
//! The module stays an ordinary one, so any tool can push it and a Linux node runs it. The section holds, in postcard
//! format: the version, the SHA-256 of the module without the section, its [`Module`], and the bundle of code. The
//! [`Details`] may follow, which a gateway that predates them ignores.

use anyhow::{Context as _, Result, ensure};
use husk_engine::MISALIGNED_FUNCTION;
use husk_mcu_wire::Board;
use husk_mcu_wire::node::v3::{TRACE, trace_suffix};
use sha2::{Digest as _, Sha256};
use wasmparser::BinaryReader;

use crate::encode::{Growth, Module, Program};

const SECTION: &str = "husk-board";
const VERSION: u8 = 1;
/// The magic number and the version of a core module.
const HEADER: &[u8] = b"\0asm\x01\0\0\0";
const REMEDY: &str = "run `husk board sign` on it, and publish it again";

type Content<'a> = (u8, [u8; 32], Module, &'a [u8]);

/// The architectures that can have native code.
pub const ARCHITECTURES: [&str; 2] = ["arm", "riscv32"];

/// The further content of the section. Code that has it contains no names of functions.
#[derive(Clone, Copy)]
pub struct Details<'a> {
    /// Whether the module has a `memory.grow` instruction.
    pub can_grow: bool,
    /// The names of the functions, with one line for each index.
    pub names: &'a str,
    /// The bundle with native code for each of the [`ARCHITECTURES`], or no bytes.
    pub native: [&'a [u8]; 2],
}

/// The latest version of the messages that a board answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Firmware {
    /// It runs only bytecode.
    Version2,
    /// It also runs native code.
    Version3,
}

/// The code of a module for one board.
pub struct Code<'a> {
    /// The signed bundle of code.
    pub bytes: &'a [u8],
    module: Module,
    details: Option<Details<'a>>,
}

impl Code<'_> {
    /// Returns the program that runs a command. `number` is the index of the code in the pod's bundle.
    pub fn program(&self, number: u8, argv: &[String]) -> Result<Program> {
        let mut program = Program::new(Module { number, ..self.module.clone() }, argv)?;
        if let Some(details) = self.details {
            program.growth = if details.can_grow { Growth::Possible } else { Growth::Never };
            program.extension.is_traced = true;
        }
        Ok(program)
    }
}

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
    append(plain, module, code, &[])
}

/// Like [`with_code`], with the details.
pub fn with_details(plain: &[u8], module: &Module, code: &[u8], details: Details<'_>) -> Result<Vec<u8>> {
    let Details { can_grow, names, native: [arm, riscv32] } = details;
    append(plain, module, code, &postcard::to_allocvec(&(can_grow, names, arm, riscv32))?)
}

fn append(plain: &[u8], module: &Module, code: &[u8], details: &[u8]) -> Result<Vec<u8>> {
    let digest: [u8; 32] = Sha256::digest(plain).into();
    // postcard writes lengths in LEB128, as WebAssembly does.
    let mut section = postcard::to_allocvec(&(SECTION, VERSION, digest, module, code))?;
    section.extend(details);
    Ok([plain, &[0], &postcard::to_allocvec(&section[..])?].concat())
}

/// Returns the properties and the signed code of a module.
pub fn read(binary: &[u8]) -> Result<(Module, &[u8])> {
    parse(binary).map(|code| (code.module, code.bytes))
}

/// Returns the fastest code of a module that a board can run.
pub fn select<'a>(binary: &'a [u8], board: &Board, firmware: Firmware) -> Result<Code<'a>> {
    let mut code = parse(binary)?;
    if firmware == Firmware::Version3
        && let Some(details) = code.details
        && let Some(index) = ARCHITECTURES.iter().position(|name| *name == board.architecture)
        && !details.native[index].is_empty()
    {
        code.bytes = details.native[index];
    }
    Ok(code)
}

/// Replaces the indices at the end of a board's termination message with the names of the module's functions, if
/// the board has run this module.
pub fn name_functions(message: &str, binary: &[u8]) -> String {
    let named = || {
        let code = parse(binary).ok()?;
        let Details { names, native: [arm, riscv32], .. } = code.details?;
        let trace =
            [code.bytes, arm, riscv32].iter().find_map(|code| message.strip_suffix(trace_suffix(code).as_str()))?;
        let (cause, indices) = trace.split_once(TRACE)?;

        let mut text = cause.to_owned();
        for (position, index) in indices.split(", ").enumerate() {
            text += if position == 0 { " (in " } else { ", called by " };
            match names.lines().nth(index.parse().ok()?) {
                None | Some("") => text += &format!("function {index}"),
                // A lowered atomic instruction rejects its address with an access out of bounds in this function.
                Some(name @ MISALIGNED_FUNCTION) if position == 0 => {
                    text = format!("wasm trap: unaligned atomic (in {name}");
                }
                Some(name) => text += name,
            }
        }
        let may_be_stack = text.contains("out of bounds memory access");
        Some(
            text + if may_be_stack {
                "): a wrong pointer, or a stack overflow that a larger -z stack-size prevents"
            } else {
                ")"
            },
        )
    };
    named().unwrap_or_else(|| message.to_owned())
}

fn parse(binary: &[u8]) -> Result<Code<'_>> {
    let (plain, content) = split(binary)?;
    let content = content.with_context(|| format!("the module has no code for boards: {REMEDY}"))?;
    ensure!(content.first() == Some(&VERSION), "its code for boards is from a later husk: update the gateway");

    let parsed = postcard::take_from_bytes::<Content<'_>>(content).ok();
    let parsed = parsed.filter(|(content, _)| content.1[..] == Sha256::digest(plain)[..]);
    let ((_, _, module, bytes), rest) =
        parsed.with_context(|| format!("the module has changed since it was signed: {REMEDY}"))?;

    let details = postcard::from_bytes(rest).ok();
    let details = details.map(|(can_grow, names, arm, riscv32)| Details { can_grow, names, native: [arm, riscv32] });
    Ok(Code { bytes, module, details })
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

    #[test]
    fn unaligned_atomic_has_its_own_message() {
        let module: Module = postcard::from_bytes(&[0; 6]).expect("a module");
        let details = Details { can_grow: false, names: MISALIGNED_FUNCTION, native: [b"", b""] };
        let signed = with_details(HEADER, &module, b"P", details).expect("a module");

        let named = name_functions("wasm trap: out of bounds memory access (function 0 of code 00000000)", &signed);
        assert_eq!(named, "wasm trap: unaligned atomic (in misaligned atomic access)");
    }

    #[test]
    fn details_select_native_code_and_name_functions() {
        let module: Module = postcard::from_bytes(&[0; 6]).expect("a module");
        let details = Details { can_grow: true, names: "\nf\ng", native: [b"A", b""] };
        let signed = with_details(HEADER, &module, b"P", details).expect("a module");
        assert!(signed.ends_with(b"\x01P\x01\x04\nf\ng\x01A\0"));

        // This is how a gateway without the details reads the section.
        let content = split(&signed).expect("a module").1.expect("a section");
        assert_eq!(postcard::from_bytes::<Content<'_>>(content).expect("content").3, b"P");

        for (board, firmware, expected) in [
            (&husk_mcu_wire::RP2350, Firmware::Version3, b"A"),
            (&husk_mcu_wire::RP2350, Firmware::Version2, b"P"),
            (&husk_mcu_wire::VIRT_RISCV32, Firmware::Version3, b"P"),
        ] {
            assert_eq!(select(&signed, board, firmware).expect("code").bytes, expected);
        }

        let named = name_functions("trap (function 2, 0, 9 of code 00000000)", &signed);
        assert_eq!(named, "trap (in g, called by function 0, called by function 9)");
        for message in ["trap", "trap (function x of code 00000000)", "trap (function 1 of code 0a1b2c3d)", &named] {
            assert_eq!(name_functions(message, &signed), message);
        }
    }
}
