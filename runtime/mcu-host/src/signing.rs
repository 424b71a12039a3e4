//! Adds signed code for the boards that are nodes to a module, and checks that it fits on them.

mod outline;

use std::fmt;

use anyhow::{Context as _, Result, ensure};
use husk_images::bundle::PrivateKey;
use husk_mcu_node::code::{self, ARCHITECTURES, Details};
use husk_mcu_node::encode::{Module, saturated};
use husk_mcu_wire::admission::{GUARD, Region};
use husk_mcu_wire::manifest::{Command, Manifest};
use husk_mcu_wire::node::{self, Extension};
use husk_mcu_wire::{BOARDS, Board, List, SECTOR, bundle};
use husk_native::Translation;

use self::outline::Outline;
use crate::build::NATIVE_RESERVE;
use crate::modules::{Modules, cpu};
use crate::node::sign;

/// Bytes of flash that are left for the pod itself.
const POD_RESERVE: usize = 2048;

/// The code that a module gets.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum CodeKind {
    /// Bytecode, which runs on every board.
    Bytecode,
    /// Also native code for each architecture.
    Native,
}

/// The result of signing a module.
pub struct Signed {
    /// The module with its code in a custom section.
    pub binary: Vec<u8>,
    /// The architectures that have native code.
    pub translations: Vec<(&'static str, Translation)>,
    /// The module's needs on each board.
    pub footprints: Vec<Footprint>,
}

/// The bytes that the smallest pod with a module takes on a board.
pub struct Footprint {
    board: &'static Board,
    flash: usize,
    /// The module's initial memory.
    memory: u64,
    /// The RAM for the engine, the stacks and the log.
    overhead: u64,
}

impl Footprint {
    fn new(board: &'static Board, module: &Module, engine_heap: u32, code: &[u8]) -> Self {
        let heap = module.heap.saturating_add(Extension { stack: 0, is_traced: true }.heap());
        let instance = Region::new(board, &Command { module: 0, function: "", arguments: &[], memory: 0, heap }, 0);
        let rings = board.log_ring + if module.has_mailbox { board.mailbox } else { 0 };
        let overhead = (engine_heap as usize).next_multiple_of(GUARD) + rings + instance.stack.end;
        Self { board, flash: code.len() + POD_RESERVE, memory: module.memory, overhead: saturated(overhead).into() }
    }

    fn flash_capacity(&self) -> usize {
        node::places(self.board) * SECTOR
    }

    /// Returns the cause and the remedy, unless the module fits.
    fn obstacle(&self) -> Option<String> {
        let lacks_ram = self.memory + self.overhead > self.board.pool as u64;
        if self.flash > self.flash_capacity() || (lacks_ram && self.overhead > self.memory) {
            let remedy =
                "optimize for size (opt-level = \"z\" and lto = true, or -Oz), or remove dependencies and data";
            return Some(format!("its code is too large: {remedy}"));
        }

        let remedy = "link it with `-z stack-size=4096` and `--page-size=1`, and shrink its static buffers";
        lacks_ram.then(|| format!("its initial memory is {} KiB: {remedy}", self.memory.div_ceil(1024)))
    }

    fn fits(&self) -> bool {
        self.obstacle().is_none()
    }
}

impl fmt::Display for Footprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", self.board.name)?;
        write!(f, "{} of {} KiB of flash, ", self.flash.div_ceil(1024), self.flash_capacity() / 1024)?;
        write!(f, "{} of {} KiB of RAM", (self.memory + self.overhead).div_ceil(1024), self.board.pool / 1024)?;
        self.obstacle().map_or(Ok(()), |obstacle| write!(f, "; {obstacle}"))
    }
}

/// Signs a module that must fit on each of `boards`, or without any, on at least one board.
pub fn sign_module_for(binary: &[u8], key: &PrivateKey, boards: &[&'static Board], kind: CodeKind) -> Result<Signed> {
    for board in boards {
        let name = board.name;
        ensure!(
            node::has_room(board),
            "{name} takes no pods from a gateway: use `husk bundle build --target mcu:{name}`"
        );
    }

    let plain = code::without_code(binary)?;
    let outline = Outline::new(&plain).context("not valid for a board")?;
    let mut modules = Modules::default();
    let module = modules.add(outline.stripped)?;
    let bytecode = signed_bundle(&mut modules, "", key)?;

    let targets = BOARDS.iter().filter(|board| node::has_room(board) && (boards.is_empty() || boards.contains(board)));
    let mut footprints = Vec::from_iter(targets.map(|board| Footprint::new(board, &module, modules.heap(), &bytecode)));
    let misfits = Vec::from_iter(footprints.iter().filter(|it| !it.fits()).map(Footprint::to_string));
    let tolerated = if boards.is_empty() { footprints.len() - 1 } else { 0 };
    ensure!(misfits.len() <= tolerated, "it does not fit on {}", misfits[0]);

    let mut native = [Vec::new(), Vec::new()];
    let mut translations = Vec::new();
    for (architecture, signed) in ARCHITECTURES.into_iter().zip(&mut native).filter(|_| kind == CodeKind::Native) {
        let is_target = |footprint: &Footprint| footprint.board.architecture == architecture && footprint.fits();
        let smallest = footprints.iter().filter(|it| is_target(it)).min_by_key(|it| it.flash_capacity());
        let Some(smallest) = smallest else { continue };

        let room = (smallest.flash_capacity() - smallest.flash).saturating_sub(NATIVE_RESERVE);
        let mut translated = modules.clone();
        translations.push((architecture, translated.translate(0, cpu(smallest.board), room)?));

        *signed = signed_bundle(&mut translated, architecture, key)?;
        footprints.iter_mut().filter(|it| is_target(it)).for_each(|it| it.flash = signed.len() + POD_RESERVE);
    }

    let names = outline.names.join("\n");
    let details = Details { can_grow: outline.can_grow, names: &names, native: native.each_ref().map(Vec::as_slice) };
    Ok(Signed { binary: code::with_details(&plain, &module, &bytecode, details)?, translations, footprints })
}

/// Returns the signed bundle of a module's code. `architecture` is empty for bytecode.
fn signed_bundle(modules: &mut Modules, architecture: &str, key: &PrivateKey) -> Result<Vec<u8>> {
    let calibration = modules.add_calibration()?;
    let places = modules.places();
    let board = format!("{}{architecture}", node::CODE);

    let manifest = Manifest {
        name: "",
        board: &board,
        engine_heap: modules.heap(),
        calibration: calibration.command(),
        modules: List::new(&places),
        pods: List::new(&[]),
    };
    Ok(sign(bundle::write(&manifest, &modules.code), key))
}

#[cfg(test)]
mod tests {
    use husk_mcu_wire::{MPS2_AN500, NRF52840, RP2350};

    use super::*;

    fn signed(fields: &str, boards: &[&'static Board]) -> Result<Signed> {
        let binary = wat::parse_str(format!(r#"(module (func $first_function (export "_start")) {fields})"#))?;
        sign_module_for(&binary, &PrivateKey::generate()?, boards, CodeKind::Bytecode)
    }

    #[test]
    fn module_that_cannot_fit_is_refused_with_the_remedy() {
        let data = format!(r#"(memory 1) (data "{}")"#, "x".repeat(5 * SECTOR));
        let cases: [(&str, &[&'static Board], &str); 5] = [
            ("(memory 17)", &[], "-z stack-size=4096"),
            ("(memory 65536)", &[], "--page-size=1"),
            ("(memory 8)", &[&MPS2_AN500, &RP2350], "does not fit on rp2350"),
            (&data, &[&RP2350], "optimize for size"),
            ("", &[&NRF52840], "husk bundle build"),
        ];
        for (fields, boards, remedy) in cases {
            assert!(signed(fields, boards).is_err_and(|error| error.to_string().contains(remedy)), "{remedy}");
        }
    }

    #[test]
    fn one_board_suffices_if_none_is_named() {
        let footprints = signed("(memory 8)", &[]).expect("signed").footprints;
        let fitting = Vec::from_iter(footprints.iter().filter(|it| it.fits()).map(|it| it.board.name));
        assert_eq!(fitting, [MPS2_AN500.name]);
    }

    /// The fixtures are a module that was signed with `--native`, and its pod with a call stack of 12Ki on mps2-an500.
    #[test]
    fn first_native_module_and_its_pod_keep_opening() {
        let binary = include_bytes!("../../../tests/fixtures/mcu-node-2/signed-module");
        let pod = bundle::Bundle::read(include_bytes!("../../../tests/fixtures/mcu-node-2/place")).expect("a bundle");
        assert_eq!(Extension::for_module(pod.manifest.pods, 0), Extension { stack: 8192, is_traced: true });

        let native = code::select(binary, &MPS2_AN500, code::Firmware::Version3).expect("code").bytes;
        assert_eq!(bundle::Bundle::read(native).expect("a bundle").manifest.board, "code:arm");
        assert_eq!(pod.manifest.modules.iter().next().and_then(|module| pod.code(module)), Some(native));

        let message = format!("trap (function 0{}", node::v3::trace_suffix(native));
        assert_eq!(code::name_functions(&message, binary), "trap (in measure)");
    }

    #[test]
    fn names_stay_out_of_the_flash() {
        let binary = signed("", &[]).expect("signed").binary;
        let (_, flashed) = code::read(&binary).expect("code");
        assert!(!String::from_utf8_lossy(flashed).contains("first_function"));

        let message = format!("trap (function 0{}", node::v3::trace_suffix(flashed));
        assert_eq!(code::name_functions(&message, &binary), "trap (in first_function)");
    }
}
