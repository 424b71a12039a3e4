//! Builds a microcontroller bundle from manifests and modules, and a full flash image from a bundle.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, ensure};
use husk_api::{DEFAULT_NAMESPACE, Gates, Object, Problem, k8s};
use husk_core::spec::PodMeta;
use husk_engine::Image;
use husk_images::ImageTable;
use husk_images::bundle::PodFile;
use husk_mcu_node::encode::{self, Encoded, Program, Source, Stacks};
use husk_mcu_node::fields::{self, Origin};
use husk_mcu_node::messages;
use husk_mcu_wire::admission::Admission;
use husk_mcu_wire::bundle::{Bundle, BundleError};
use husk_mcu_wire::manifest::{MAX_PODS, Manifest, Pod};
use husk_mcu_wire::node::has_room;
use husk_mcu_wire::{Board, List, Slot};
use husk_native::Translation;
use husk_node::Process;
use serde_json::json;

use crate::modules::{Modules, cpu};
use crate::sources;

/// Bytes of a slot that are kept for the alignment and the longer offsets that native code causes.
pub(crate) const NATIVE_RESERVE: usize = 256;

/// Result of building a bundle.
#[derive(Debug, Default)]
pub struct Built {
    /// The file of the unsigned bundle, which ends with Wasm modules that are not flashed. Empty if there are errors.
    pub bundle: Vec<u8>,
    /// Errors in the manifests.
    pub errors: Vec<Problem>,
    /// Pods that the board will not admit.
    pub rejected: Vec<Problem>,
    /// Warnings about fields that have no effect.
    pub warnings: Vec<Problem>,
}

/// Builds a bundle from pod manifest files, whose names are their paths. The output is reproducible.
///
/// It translates as much of the modules that `is_wanted` selects as fits into a slot. `report` receives each of them with
/// its result.
///
/// # Errors
/// Returns errors that concern the bundle as a whole.
pub fn build(
    board: &'static Board,
    name: &str,
    files: &[PodFile],
    images: &ImageTable,
    is_wanted: &dyn Fn(&[u8]) -> bool,
    report: &mut dyn FnMut(&[u8], &Translation),
) -> Result<Built> {
    let mut builder = Builder { board, images, modules: Modules::default(), stacks: [0; _], dir: PathBuf::new() };
    let mut originals = Vec::new();
    let (mut built, mut pods, mut pod_locations, mut names) =
        (Built::default(), Vec::new(), Vec::new(), BTreeSet::new());
    for PodFile { name: file, text } in files {
        let decoded = husk_api::check_for_agent(text, file, &Gates::default());
        for document in decoded.documents.iter().filter(|_| decoded.errors.is_empty()) {
            let problem = |path: &str, message: String| {
                let (line, path) = (Some(document.line_of(path)), path.to_owned());
                Problem { file: file.clone(), document: document.index, line, path, message }
            };
            let mut report = |path: &str, message: &str| built.errors.push(problem(path, message.to_owned()));
            let Some(mut pod) =
                husk_api::pod_of(&document.object).filter(|_| matches!(document.object, Object::Pod(_)))
            else {
                report("kind", "a board supports only pods: write a Pod");
                continue;
            };
            husk_api::default_pod(&mut pod);
            let namespace = pod.metadata.namespace.get_or_insert_with(|| DEFAULT_NAMESPACE.into()).clone();
            if pod.metadata.name.clone().is_none_or(|name| !names.insert((namespace, name))) {
                report("metadata.name", "each pod of a bundle needs a unique name");
            }
            let dir = Path::new(file).parent().unwrap_or(Path::new(""));
            pods.extend(builder.pod(pod.clone(), dir, &mut report)?);
            originals.push((pod, dir));
            pod_locations.push(problem("spec", String::new()));
        }
        built.errors.extend(decoded.errors);
        built.warnings.extend(decoded.warnings);
    }
    if !built.errors.is_empty() {
        return Ok(built);
    }
    ensure!(
        (1..=MAX_PODS).contains(&pod_locations.len()),
        "{} pods, but a bundle needs 1 to {MAX_PODS}",
        pod_locations.len()
    );

    // A later pod may have raised the call stack of a module that an earlier one also runs.
    if builder.stacks.iter().any(|stack| *stack > 0) {
        pods.clear();
        for (pod, dir) in originals {
            pods.extend(builder.pod(pod, dir, &mut |_, _| {})?);
        }
    }

    let wanted = Vec::from_iter((0..builder.modules.all.len()).filter(|at| is_wanted(&builder.modules.all[*at].0)));
    let calibration = builder.modules.add_calibration()?;
    let modules = builder.modules.places();
    let model = husk_mcu_node::model::name(board.name, board.devices);
    let manifest = Manifest {
        name,
        board: &model,
        engine_heap: builder.modules.heap_for(List::new(&pods)),
        calibration: calibration.command(),
        modules: List::new(&modules),
        pods: List::new(&pods),
    };
    let mut admission = Admission::new(board, manifest.engine_heap);
    for (pod, place) in manifest.pods.iter().zip(pod_locations) {
        if let Err(rejection) = admission.admit(&pod, &mut |_, _| {}) {
            built.rejected.push(Problem { message: messages::rejection(board, rejection).1, ..place });
        }
    }
    built.bundle = write_translated(board, &manifest, &mut builder.modules, &wanted, report)?;
    Ok(built)
}

/// Serializes an unsigned bundle file, after translating as much of the modules at these indices as fits into a slot.
pub(crate) fn write_translated(
    board: &Board,
    manifest: &Manifest<'_>,
    modules: &mut Modules,
    wanted: &[usize],
    report: &mut dyn FnMut(&[u8], &Translation),
) -> Result<Vec<u8>> {
    let mut file = write_file(board, manifest, modules)?;

    for &index in wanted {
        let room = board.slot(Slot::A).len() - sources::flashed_part(&file).len();
        let translation = modules.translate(index, cpu(board), room.saturating_sub(NATIVE_RESERVE))?;
        report(&modules.all[index].0, &translation);

        let places = modules.places();
        file = write_file(board, &Manifest { modules: List::new(&places), ..*manifest }, modules)?;
    }
    Ok(file)
}

/// Serializes an unsigned bundle file. Fails if the bundle does not fit into a slot.
fn write_file(board: &Board, manifest: &Manifest<'_>, modules: &Modules) -> Result<Vec<u8>> {
    let file = sources::write(manifest, modules)?;

    let size = sources::flashed_part(&file).len();
    let capacity = board.slot(Slot::A).len();
    ensure!(
        size <= capacity,
        "the bundle has {size} bytes, but a slot of {} holds {capacity}: make its modules smaller",
        board.name
    );
    Ok(file)
}

/// Builds the full flash image of a new board from its firmware, its trusted key and its first bundle.
///
/// # Errors
/// Fails if the bundle is not signed by the key, or if a part does not match or fit the board.
pub fn flash_image(firmware: &[u8], key: &[u8; 32], bundle: &[u8]) -> Result<Vec<u8>> {
    let bundle = sources::flashed_part(bundle);
    let board =
        husk_mcu_node::model::board(Bundle::verify(bundle, key)?.manifest.board).ok_or(BundleError::OtherBoard)?;
    assemble(board, firmware, key, bundle)
}

/// Fails unless `firmware` is a flat binary for the board.
pub(crate) fn check_firmware(board: &Board, firmware: &[u8], subject: &str) -> Result<()> {
    ensure!(!firmware.starts_with(b"\x7fELF"), "the firmware is an ELF file: use firmware.bin");
    let is_for_board = firmware.windows(board.name.len()).any(|bytes| bytes == board.name.as_bytes());
    ensure!(is_for_board, "the {subject} is for {}, but the firmware is not", board.name);
    Ok(())
}

/// Lays out the flash up to the end of the record log. `bundle` may be empty.
pub(crate) fn assemble(board: &Board, firmware: &[u8], key: &[u8; 32], bundle: &[u8]) -> Result<Vec<u8>> {
    check_firmware(board, firmware, if bundle.is_empty() { "image" } else { "bundle" })?;
    let mut flash = vec![0xff; board.state().end];
    for (bytes, place) in [(firmware, 0..board.key().start), (key, board.key()), (bundle, board.slot(Slot::A))] {
        flash[place]
            .get_mut(..bytes.len())
            .context("firmware or bundle is too big for the board")?
            .copy_from_slice(bytes);
    }
    Ok(flash)
}

struct Builder<'a> {
    board: &'static Board,
    images: &'a ImageTable,
    modules: Modules,
    stacks: Stacks,
    /// The directory of the manifest that is being encoded.
    dir: PathBuf,
}

impl Builder<'_> {
    /// Encodes a pod for the manifest's pod list. The result is meaningless if an invalid field was reported.
    fn pod(&mut self, mut pod: k8s::Pod, dir: &Path, report: &mut dyn FnMut(&str, &str)) -> Result<Vec<u8>> {
        let unsupported = fields::unsupported(&serde_json::to_value(&pod)?, Origin::Bundle);
        unsupported.iter().for_each(|(path, why)| report(path, why));
        let class = husk_core::qos::qos_class(&husk_api::core_spec(&pod));

        pod.spec.get_or_insert_default().node_name = Some(self.board.name.into());
        dir.clone_into(&mut self.dir);
        let mut stacks = self.stacks;
        let Encoded { spec, cpu, containers } = encode::pod_in_bundle(self.board, &pod, self, &mut stacks, report);
        self.stacks = stacks;

        let mut object = serde_json::to_value(&pod)?;
        object["status"] = json!({"qosClass": class.as_str()});
        let PodMeta { namespace, name, .. } = husk_api::core_meta(&pod);
        Ok(List::bytes_of(&Pod {
            object: object.to_string().as_bytes(),
            cpu,
            spec: &postcard::to_allocvec(&(PodMeta { namespace, name, ..PodMeta::default() }, spec))?,
            containers: List::new(&containers),
        }))
    }
}

impl Source for Builder<'_> {
    fn process(&self, pod: &k8s::Pod, container: &k8s::Container) -> Result<Process> {
        Ok(Process::new(pod, container, &())?)
    }

    fn program(&mut self, image: &str, command: &[String], args: &[String]) -> Result<Program> {
        let path = self.images.resolve(image, &self.dir).map_err(|error| anyhow!(error))?;
        let image = Image::open(&path)?;

        let mut add = || {
            let (binary, argv) = image.program(command, args)?;
            let module = self.modules.add(binary)?;
            let name = self.board.name;
            ensure!(
                !module.has_network || has_room(self.board),
                "it imports husk:net, which {name} lacks: use a larger board"
            );
            Program::new(module, &argv)
        };
        add().with_context(|| path.display().to_string())
    }
}

#[cfg(test)]
mod tests {
    use husk_mcu_node::encode::nul_terminated;
    use husk_mcu_wire::MPS2_AN500;

    use super::*;

    #[test]
    fn call_stack_covers_every_user_of_a_module_and_survives_migration() {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR"));
        let images = ImageTable::new([("guest".into(), dir.join("../../tests/system/tests/mcu/traps.wat"))]);
        let file = |name: &str, annotations: &str| PodFile {
            name: format!("{name}.yaml"),
            text: format!(
                "{{apiVersion: v1, kind: Pod, metadata: {{name: {name}, annotations: {{{annotations}}}}},
                spec: {{containers: [{{name: app, image: guest, command: [deep]}}]}}}}"
            ),
        };
        let bundle = |annotations: &str| {
            build(
                &MPS2_AN500,
                "test",
                &[file("first", ""), file("second", annotations)],
                &images,
                &|_| false,
                &mut |_, _| {},
            )
            .expect("built")
            .bundle
        };
        let heaps = |bytes: &[u8]| {
            let pods = Bundle::read(bytes).expect("a bundle").manifest.pods;
            Vec::from_iter(pods.iter().flat_map(|pod| pod.containers.iter()).map(|container| container.command.heap))
        };

        let raised = bundle("husk.dev/call-stack: 12Ki");
        assert_eq!(heaps(&raised), [heaps(&bundle(""))[0] + 2 * 8192; 2]);
        assert!(crate::migrate::migrate(&raised, &mut |_, _| {}).expect("migrated") == raised);
    }

    #[test]
    fn probe_commands_are_expanded_and_hook_commands_are_not() {
        let text = "{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {containers: [{name: app, image: guest,
            env: [{name: PIN, value: '7'}], readinessProbe: {exec: {command: [check, $(PIN)]}},
            lifecycle: {postStart: {exec: {command: [prepare, $(PIN)]}}}}]}}";
        let guest = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/calibration.wat");
        let files = [PodFile { name: "pod.yaml".into(), text: text.into() }];
        let images = ImageTable::new([("guest".into(), guest)]);
        let built = build(&MPS2_AN500, "test", &files, &images, &|_| false, &mut |_, _| {}).expect("a bundle");
        assert!(built.errors.is_empty(), "{:?}", built.errors);
        let bundle = Bundle::read(&built.bundle).expect("a valid bundle");
        let pod = bundle.manifest.pods.iter().next().expect("a pod");
        let container = pod.containers.iter().next().expect("a container");
        let probe = container.probes.iter().find_map(|(_, command)| command).expect("a probe");
        let (_, hook) = container.hooks.iter().next().expect("a hook");
        assert_eq!(probe.arguments, nul_terminated(&["check".into(), "7".into()]));
        assert_eq!(hook.arguments, nul_terminated(&["prepare".into(), "$(PIN)".into()]));
    }
}
