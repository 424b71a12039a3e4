//! Compiles a bundle again from the Wasm modules in its file.

use anyhow::{Context, Result, ensure};
use husk_mcu_wire::List;
use husk_mcu_wire::bundle::BundleError;
use husk_mcu_wire::manifest::{Command, Container, Manifest, Pod};
use husk_mcu_wire::node::Extension;
use husk_native::{Translation, is_translated};

use crate::build::write_translated;
use crate::modules::Modules;
use crate::sources;

/// Returns an unsigned bundle file with the same pods, and with code from this version's compiler. Modules that had
/// native code are translated again, and `report` receives each of them with its result.
///
/// # Errors
/// Fails if the file is corrupt or has no Wasm modules, or if the new code does not fit the board.
pub fn migrate(file: &[u8], report: &mut dyn FnMut(&[u8], &Translation)) -> Result<Vec<u8>> {
    let bundle = sources::read_file(file)?;
    let native = bundle.manifest.modules.iter().map(|place| bundle.code(place).is_some_and(is_translated));
    let wanted = Vec::from_iter(native.enumerate().filter_map(|(index, is_native)| is_native.then_some(index)));

    let old = bundle.manifest;
    let board = husk_mcu_node::model::board(old.board).ok_or(BundleError::OtherBoard)?;

    let mut modules = Modules::default();
    for (number, binary) in sources::modules(file)?.into_iter().enumerate() {
        modules.add(binary.to_vec()).with_context(|| format!("module {number}"))?;
    }
    ensure!(modules.all.len() == old.modules.iter().count(), BundleError::Malformed);

    let extensions = Vec::from_iter((0..=usize::from(u8::MAX)).map(|index| Extension::for_module(old.pods, index)));
    let pods: Vec<u8> = old.pods.iter().flat_map(|pod| encode_pod(pod, &modules, &extensions)).collect();
    let places = modules.places();
    let manifest = Manifest {
        engine_heap: modules.heap_for(old.pods),
        calibration: with_heap(old.calibration, &modules, &extensions),
        modules: List::new(&places),
        pods: List::new(&pods),
        ..old
    };
    write_translated(board, &manifest, &mut modules, &wanted, report)
}

fn encode_pod(pod: Pod<'_>, modules: &Modules, extensions: &[Extension]) -> Vec<u8> {
    let containers: Vec<u8> =
        pod.containers.iter().flat_map(|container| encode_container(container, modules, extensions)).collect();
    List::bytes_of(&Pod { containers: List::new(&containers), ..pod })
}

fn encode_container(container: Container<'_>, modules: &Modules, extensions: &[Extension]) -> Vec<u8> {
    let probes =
        container.probes.iter().map(|(kind, command)| (kind, command.map(|it| with_heap(it, modules, extensions))));
    let probes: Vec<u8> = probes.flat_map(|probe| List::bytes_of(&probe)).collect();
    let hooks = container.hooks.iter().map(|(kind, command)| (kind, with_heap(command, modules, extensions)));
    let hooks: Vec<u8> = hooks.flat_map(|hook| List::bytes_of(&hook)).collect();

    let command = with_heap(container.command, modules, extensions);
    extensions[usize::from(command.module)].encode(&Container {
        command,
        probes: List::new(&probes),
        hooks: List::new(&hooks),
        ..container
    })
}

/// Returns a command with this version's estimate of its heap usage, which depends on the engine.
fn with_heap<'a>(command: Command<'a>, modules: &Modules, extensions: &[Extension]) -> Command<'a> {
    let module = modules.all.get(usize::from(command.module));
    let extra = extensions[usize::from(command.module)].heap();
    Command { heap: module.map_or(command.heap, |(_, module)| module.heap.saturating_add(extra)), ..command }
}
