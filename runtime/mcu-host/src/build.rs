//! Builds a microcontroller bundle from manifests and modules, and a full flash image from a bundle.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, Result, anyhow, bail, ensure};
use husk_api::{DEFAULT_NAMESPACE, Gates, Object, Problem, k8s};
use husk_core::admission::FUEL;
use husk_core::cpu::CpuShare;
use husk_core::io::Hook;
use husk_core::spec::{ContainerKind, ContainerSpec, PodMeta, PodSpec, ProbeKind, Resources};
use husk_engine::Image;
use husk_images::ImageTable;
use husk_images::bundle::PodFile;
use husk_mcu_wire::admission::Admission;
use husk_mcu_wire::bundle::{Bundle, BundleError};
use husk_mcu_wire::call::Call;
use husk_mcu_wire::manifest::{Command, Container, Cpu, Kind, MAX_PODS, Manifest, Pod};
use husk_mcu_wire::{Board, List, Slot};
use husk_node::{Process, shares};
use serde_json::json;

use crate::modules::{Module, Modules, saturated};
use crate::{fields, messages, sources};

/// Probe command that reads the readiness flag that the container has set.
const READY_FLAG_COMMAND: [&str; 2] = ["husk", "ready"];
/// Maximum timeout of an exec probe in seconds, since it blocks the probes of other pods.
const MAX_PROBE_TIMEOUT_SECONDS: u32 = 10;
/// Bytes by which the memory of a probe, a hook, or a container without a limit may grow.
const GROWTH: u64 = 512;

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
/// # Errors
/// Returns errors that concern the bundle as a whole.
pub fn build(board: &'static Board, name: &str, files: &[PodFile], images: &ImageTable) -> Result<Built> {
    let mut builder = Builder { board, images, modules: Modules::default() };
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
            pods.extend(builder.pod(pod, Path::new(file).parent().unwrap_or(Path::new("")), &mut report)?);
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
    let calibration = builder.modules.add(wat::parse_str(include_str!("calibration.wat"))?)?;
    let calibration = Program::new(calibration, &[])?;
    let modules = builder.modules.places();
    let manifest = Manifest {
        name,
        board: board.name,
        engine_heap: builder.modules.heap(),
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
    built.bundle = write_file(board, &manifest, &builder.modules)?;
    Ok(built)
}

/// Serializes an unsigned bundle file. Fails if the bundle does not fit into a slot.
pub(crate) fn write_file(board: &Board, manifest: &Manifest<'_>, modules: &Modules) -> Result<Vec<u8>> {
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
    let board = Board::named(Bundle::verify(bundle, key)?.manifest.board).ok_or(BundleError::OtherBoard)?;
    ensure!(!firmware.starts_with(b"\x7fELF"), "the firmware is an ELF file: use firmware.bin");
    let is_for_board = firmware.windows(board.name.len()).any(|bytes| bytes == board.name.as_bytes());
    ensure!(is_for_board, "the bundle is for {}, but the firmware is not", board.name);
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
}

/// Owned data of a [`Command`].
struct Program {
    module: Module,
    function: String,
    arguments: Vec<u8>,
    memory: u64,
}

impl Program {
    /// Selects the exported function that the first argument names, or `_start` if there is none.
    fn new(module: Module, argv: &[String]) -> Result<Self> {
        let named = argv.first().and_then(|word| module.functions.get(word));
        let function = named.or(module.functions.get("_start")).context("module exports no function `_start`")?.clone();
        Ok(Self { function, arguments: nul_terminated(argv), memory: module.memory + GROWTH, module })
    }

    fn command(&self) -> Command<'_> {
        let Self { module, function, arguments, memory } = self;
        Command { module: module.number, function, arguments, memory: saturated(*memory), heap: module.heap }
    }
}

impl Builder<'_> {
    /// Encodes a pod for the manifest's pod list. The result is meaningless if an invalid field was reported.
    fn pod(&mut self, mut pod: k8s::Pod, dir: &Path, report: &mut dyn FnMut(&str, &str)) -> Result<Vec<u8>> {
        fields::unsupported(&serde_json::to_value(&pod)?).iter().for_each(|(path, why)| report(path, why));
        let spec = husk_api::core_spec(&pod);
        pod.spec.get_or_insert_default().node_name = Some(self.board.name.into());
        let written = pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten().chain(&spec.containers));
        let mut containers = Vec::new();
        for (index, (written, (kind, container))) in written.zip(spec.all_containers()).enumerate() {
            let (path, kind) = match kind {
                ContainerKind::Init if container.is_sidecar() => {
                    (format!("spec.initContainers[{index}]"), Kind::Sidecar)
                }
                ContainerKind::Init => (format!("spec.initContainers[{index}]"), Kind::Init),
                _ => (format!("spec.containers[{}]", index - spec.init_containers.len()), Kind::App),
            };
            match self.container(&pod, written, (kind, container), dir) {
                Ok(bytes) => containers.extend(bytes),
                Err((field, error)) => report(&format!("{path}.{field}"), &format!("{error:#}")),
            }
        }
        let mut object = serde_json::to_value(&pod)?;
        object["status"] = json!({"qosClass": husk_core::qos::qos_class(&spec).as_str()});
        let PodMeta { namespace, name, .. } = husk_api::core_meta(&pod);
        Ok(List::bytes_of(&Pod {
            object: object.to_string().as_bytes(),
            cpu: cpu(shares::of_pod(&spec)),
            spec: &postcard::to_allocvec(&(PodMeta { namespace, name, ..PodMeta::default() }, lifecycle_spec(spec)))?,
            containers: List::new(&containers),
        }))
    }

    /// Encodes a container for the pod's container list, or returns the invalid field and its error.
    fn container(
        &mut self,
        pod: &k8s::Pod,
        api_container: &k8s::Container,
        (kind, spec): (Kind, &ContainerSpec),
        dir: &Path,
    ) -> Result<Vec<u8>, (&'static str, anyhow::Error)> {
        let devices = self.claimed_peripherals(&spec.resources).map_err(|error| ("resources.limits", error))?;
        let process = Process::new(pod, api_container, &()).map_err(|error| ("env", anyhow!(error)))?;
        let path = self.images.resolve(&spec.image, dir).map_err(|error| ("image", anyhow!(error)))?;
        let image = Image::open(&path).map_err(|error| ("image", error.into()))?;
        let mut program = |command: &[String], args: &[String]| {
            let found = image.program(command, args).map_err(anyhow::Error::from);
            let program = found.and_then(|(binary, argv)| Program::new(self.modules.add(binary)?, &argv));
            program.map_err(|error| ("image", error.context(path.display().to_string())))
        };
        let mut main = program(&process.command, &process.args)?;
        let request = spec.resources.requests.get("memory").map_or(0, |request| request.value().unsigned_abs());
        main.memory = shares::memory_limit(&spec.resources).unwrap_or(main.memory.max(request));
        if main.memory < main.module.memory {
            let advice = "raise the limit, or link it with --page-size=1 and a smaller stack";
            return Err((
                "resources.limits.memory",
                anyhow!("the module's initial memory is {} bytes: {advice}", main.module.memory),
            ));
        }

        let (mut probes, mut hooks) = (Vec::new(), Vec::new());
        for (kind, probe) in ProbeKind::ALL.into_iter().zip([
            &api_container.liveness_probe,
            &api_container.readiness_probe,
            &api_container.startup_probe,
        ]) {
            let Some(argv) = probe.as_ref().and_then(|probe| probe.exec.as_ref()?.command.as_ref()) else { continue };
            let field = ["livenessProbe", "readinessProbe", "startupProbe"][kind as usize];
            let argv = husk_api::probe_command(api_container, argv).map_err(|error| (field, error.into()))?;
            let program = (argv != READY_FLAG_COMMAND).then(|| program(&argv, &[])).transpose()?;
            if program.is_some()
                && spec.probe(kind).is_some_and(|probe| probe.timeout_seconds > MAX_PROBE_TIMEOUT_SECONDS)
            {
                return Err((
                    field,
                    anyhow!(
                        "a board runs one exec probe at a time: set timeoutSeconds to {MAX_PROBE_TIMEOUT_SECONDS} or less"
                    ),
                ));
            }
            probes.extend(List::bytes_of(&(kind as u8, program.as_ref().map(Program::command))));
        }
        for (hook, handler) in api_container
            .lifecycle
            .iter()
            .flat_map(|it| [(Hook::PostStart, &it.post_start), (Hook::PreStop, &it.pre_stop)])
        {
            let Some(argv) = handler.as_ref().and_then(|handler| handler.exec.as_ref()?.command.as_ref()) else {
                continue;
            };
            hooks.extend(List::bytes_of(&(hook as u8, program(argv, &[])?.command())));
        }
        let env: Vec<_> = process.env.iter().map(|(name, value)| format!("{name}={value}")).collect();
        Ok(List::bytes_of(&Container {
            name: &spec.name,
            kind,
            command: main.command(),
            env: &nul_terminated(&env),
            cpu: cpu(shares::of_container(&spec.resources)),
            fuel: shares::fuel_budget(&spec.resources),
            devices,
            handles_signals: main.module.calls.iter().any(|call| matches!(call, Call::SignalNext | Call::SignalWait)),
            has_mailbox: main.module.calls.contains(&Call::Receive),
            probes: List::new(&probes),
            hooks: List::new(&hooks),
        }))
    }

    /// Returns the bit set of the claimed peripherals.
    fn claimed_peripherals(&self, resources: &Resources) -> Result<u32> {
        let Board { name, devices, .. } = self.board;
        let claims = resources
            .limits
            .iter()
            .filter(|(it, amount)| !["cpu", "memory", FUEL].contains(&it.as_str()) && !amount.is_zero());
        claims
            .map(|(claim, amount)| match devices.iter().position(|device| device == claim) {
                Some(index) if amount.value() == 1 => Ok(1 << index),
                _ => bail!("{claim}: {amount}, but {name} has one each of {}", devices.join(", ")),
            })
            .sum()
    }
}

/// Strips a spec to the fields that the lifecycle engine needs. Admission fixes resources and placement for good, and
/// each resource list would take half a kilobyte of the board's heap, in several copies.
fn lifecycle_spec(mut spec: PodSpec) -> PodSpec {
    for container in spec.init_containers.iter_mut().chain(&mut spec.containers) {
        (container.resources, container.resize_policy, container.hash, container.image_pull_policy) =
            Default::default();
    }
    (spec.resources, spec.overhead, spec.placement, spec.os) = Default::default();
    // The pod has no IP address of its own, and the engine would otherwise wait for one.
    PodSpec { host_network: true, ..spec }
}

fn cpu(share: CpuShare) -> Cpu {
    Cpu { request: saturated(share.request), limit: share.limit.map(saturated) }
}

fn nul_terminated(argv: &[String]) -> Vec<u8> {
    argv.iter().flat_map(|word| word.bytes().chain([0])).collect()
}

#[cfg(test)]
mod tests {
    use husk_mcu_wire::MPS2_AN500;

    use super::*;

    #[test]
    fn probe_commands_are_expanded_and_hook_commands_are_not() {
        let text = "{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {containers: [{name: app, image: guest,
            env: [{name: PIN, value: '7'}], readinessProbe: {exec: {command: [check, $(PIN)]}},
            lifecycle: {postStart: {exec: {command: [prepare, $(PIN)]}}}}]}}";
        let guest = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/calibration.wat");
        let files = [PodFile { name: "pod.yaml".into(), text: text.into() }];
        let built = build(&MPS2_AN500, "test", &files, &ImageTable::new([("guest".into(), guest)])).expect("a bundle");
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
