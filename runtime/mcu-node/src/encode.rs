//! Encodes a pod for a board, with everything precomputed that the host can compute.

mod stack;

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, anyhow, bail};
use husk_api::k8s;
use husk_core::admission::FUEL;
use husk_core::cpu::CpuShare;
use husk_core::io::Hook;
use husk_core::spec::{ContainerKind, ContainerSpec, PodSpec, ProbeKind, Resources};
use husk_mcu_wire::manifest::{Command, Container, Cpu, Kind};
use husk_mcu_wire::node::Extension;
use husk_mcu_wire::{Board, List};
use husk_node::{Process, shares};
use serde::{Deserialize, Serialize};

pub use self::stack::CALL_STACK;

/// Probe command that reads the readiness flag that the container has set.
const READY_FLAG_COMMAND: [&str; 2] = ["husk", "ready"];
/// Maximum timeout of an exec probe in seconds, since it blocks the probes of other pods.
const MAX_PROBE_TIMEOUT_SECONDS: u32 = 10;
/// Bytes by which the memory of a probe, a hook, or a container without a limit may grow.
const GROWTH: u64 = 512;

/// The properties of a module that a pod's encoding depends on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Module {
    /// Index of the module in its bundle.
    #[serde(skip)]
    pub number: u8,
    /// Exported functions that take no parameters and return nothing or an exit code.
    pub functions: BTreeSet<String>,
    /// Initial size of the linear memory in bytes.
    pub memory: u64,
    /// Heap usage of each instance in bytes.
    pub heap: u32,
    /// Whether it imports a function for receiving signals.
    pub handles_signals: bool,
    /// Whether it imports the function for receiving messages.
    pub has_mailbox: bool,
    /// Whether it imports a function of `husk:net`.
    pub has_network: bool,
}

/// The origin of the environments and the modules of containers.
pub trait Source {
    /// Returns the command line and the environment of a container.
    fn process(&self, pod: &k8s::Pod, container: &k8s::Container) -> Result<Process>;

    /// Finds the module of an image that runs a command, and adds it to the bundle.
    fn program(&mut self, image: &str, command: &[String], args: &[String]) -> Result<Program>;
}

/// The parts of a [`manifest::Pod`](husk_mcu_wire::manifest::Pod).
pub struct Encoded {
    /// The spec for the lifecycle engine.
    pub spec: PodSpec,
    /// The total CPU request and limit.
    pub cpu: Cpu,
    /// The list of containers.
    pub containers: Vec<u8>,
}

/// Encodes a pod. The result is meaningless if a field was reported, with its path and its error.
pub fn pod(board: &Board, pod: &k8s::Pod, source: &mut dyn Source, report: &mut dyn FnMut(&str, &str)) -> Encoded {
    pod_in_bundle(board, pod, source, &mut [0; _], report)
}

/// The largest [`Extension::stack`] that a container has asked for, by the number of its module.
pub type Stacks = [u32; 256];

/// Like [`pod`], for pods that share their modules. If it raises `stacks`, the earlier pods must be encoded again.
pub fn pod_in_bundle(
    board: &Board,
    pod: &k8s::Pod,
    source: &mut dyn Source,
    stacks: &mut Stacks,
    report: &mut dyn FnMut(&str, &str),
) -> Encoded {
    let mut encoder = Encoder { board, source };
    let spec = husk_api::core_spec(pod);
    let written = pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten().chain(&spec.containers));

    let mut drafts = Vec::new();
    for (index, (written, (kind, container))) in written.zip(spec.all_containers()).enumerate() {
        let (path, kind) = match kind {
            ContainerKind::Init if container.is_sidecar() => (format!("spec.initContainers[{index}]"), Kind::Sidecar),
            ContainerKind::Init => (format!("spec.initContainers[{index}]"), Kind::Init),
            _ => (format!("spec.containers[{}]", index - spec.init_containers.len()), Kind::App),
        };
        match encoder.container(pod, written, (kind, container)) {
            Ok(draft) => drafts.push(draft),
            Err((field, error)) => report(&format!("{path}.{field}"), &format!("{error:#}")),
        }
    }

    stack::read_annotations(board, pod, &spec, &mut drafts, report);
    stack::assign(&mut drafts, stacks);

    let mut containers = Vec::new();
    for draft in drafts {
        containers.extend(draft.encode());
    }
    Encoded { cpu: cpu(shares::of_pod(&spec)), spec: lifecycle_spec(spec), containers }
}

/// Owned data of a [`Command`].
pub struct Program {
    module: Module,
    function: String,
    arguments: Vec<u8>,
    memory: u64,
    pub(crate) growth: Growth,
    pub(crate) extension: Extension,
}

/// Whether a module can use more than its initial memory.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Growth {
    Possible,
    Never,
}

impl Program {
    /// Selects the exported function that the first argument names, or `_start` if there is none.
    pub fn new(module: Module, argv: &[String]) -> Result<Self> {
        let named = argv.first().and_then(|word| module.functions.get(word));
        let function = named.or(module.functions.get("_start")).context("module exports no function `_start`")?.clone();
        Ok(Self {
            function,
            arguments: nul_terminated(argv),
            memory: module.memory + GROWTH,
            module,
            growth: Growth::Possible,
            extension: Extension::default(),
        })
    }

    /// Returns the command.
    pub fn command(&self) -> Command<'_> {
        let Self { module, function, arguments, memory, extension, .. } = self;
        let heap = module.heap.saturating_add(extension.heap());
        Command { module: module.number, function, arguments, memory: saturated(*memory), heap }
    }
}

/// A container whose call stack has not been assigned yet.
struct Draft<'a> {
    spec: &'a ContainerSpec,
    kind: Kind,
    env: Vec<u8>,
    devices: u32,
    /// The [`Extension::stack`] that an annotation asks for.
    stack: Option<u32>,
    main: Program,
    /// The probes, in the order of [`ProbeKind`]. One without a program reads the readiness flag.
    probes: [Option<Option<Program>>; 3],
    /// The hooks, in the order of [`Hook`].
    hooks: [Option<Program>; 2],
}

impl Draft<'_> {
    /// Calls `visit` with the program of the main process, and of each probe and hook.
    fn for_each_program(&mut self, visit: &mut dyn FnMut(&mut Program)) {
        visit(&mut self.main);
        for program in self.probes.iter_mut().flatten().chain(&mut self.hooks).flatten() {
            visit(program);
        }
    }

    /// Encodes the container for the pod's container list.
    fn encode(&self) -> Vec<u8> {
        let mut probes = Vec::new();
        for (kind, probe) in (0_u8..).zip(&self.probes) {
            let Some(program) = probe else { continue };
            probes.extend(List::bytes_of(&(kind, program.as_ref().map(Program::command))));
        }

        let mut hooks = Vec::new();
        for (kind, hook) in (0_u8..).zip(&self.hooks) {
            let Some(program) = hook else { continue };
            hooks.extend(List::bytes_of(&(kind, program.command())));
        }

        self.main.extension.encode(&Container {
            name: &self.spec.name,
            kind: self.kind,
            command: self.main.command(),
            env: &self.env,
            cpu: cpu(shares::of_container(&self.spec.resources)),
            fuel: shares::fuel_budget(&self.spec.resources),
            devices: self.devices,
            handles_signals: self.main.module.handles_signals,
            has_mailbox: self.main.module.has_mailbox,
            probes: List::new(&probes),
            hooks: List::new(&hooks),
        })
    }
}

struct Encoder<'a> {
    board: &'a Board,
    source: &'a mut dyn Source,
}

impl Encoder<'_> {
    /// Resolves the programs of a container, or returns the invalid field and its error.
    fn container<'a>(
        &mut self,
        pod: &k8s::Pod,
        api_container: &k8s::Container,
        (kind, spec): (Kind, &'a ContainerSpec),
    ) -> Result<Draft<'a>, (&'static str, anyhow::Error)> {
        let devices = self.claimed_peripherals(&spec.resources).map_err(|error| ("resources.limits", error))?;
        let process = self.source.process(pod, api_container).map_err(|error| ("env", error))?;
        let mut program = |command: &[String], args: &[String]| {
            self.source.program(&spec.image, command, args).map_err(|error| ("image", error))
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

        let mut probes = [None, None, None];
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
            probes[kind as usize] = Some(program);
        }

        let mut hooks = [None, None];
        for (hook, handler) in api_container
            .lifecycle
            .iter()
            .flat_map(|it| [(Hook::PostStart, &it.post_start), (Hook::PreStop, &it.pre_stop)])
        {
            let Some(argv) = handler.as_ref().and_then(|handler| handler.exec.as_ref()?.command.as_ref()) else {
                continue;
            };
            hooks[hook as usize] = Some(program(argv, &[])?);
        }

        let env: Vec<_> = process.env.iter().map(|(name, value)| format!("{name}={value}")).collect();
        Ok(Draft { spec, kind, env: nul_terminated(&env), devices, stack: None, main, probes, hooks })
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

/// Encodes a list of strings as WASI passes it.
pub fn nul_terminated(argv: &[String]) -> Vec<u8> {
    argv.iter().flat_map(|word| word.bytes().chain([0])).collect()
}

/// Converts to `u32`, saturating. A larger value exceeds every board's capacity, which admission reports.
pub fn saturated(number: impl TryInto<u32>) -> u32 {
    number.try_into().unwrap_or(u32::MAX)
}
