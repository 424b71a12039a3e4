//! The call stacks of containers.
//!
//! wasmtime fixes the size when it loads a module, and loads the code at one address only once. All instances of a
//! module therefore get the largest stack that any of its containers asks for.

use husk_api::k8s;
use husk_core::quantity::Quantity;
use husk_core::spec::PodSpec;
use husk_mcu_wire::Board;

use super::{Draft, Growth, Stacks, saturated};

/// The annotation with the size of the call stack. With the suffix `.CONTAINER`, it applies to one container.
pub const CALL_STACK: &str = "husk.dev/call-stack";
/// Maximum number of bytes that a stack gains without the annotation.
const MAX_INFERRED: u32 = 64 << 10;
const ALIGNMENT: u32 = 16;

pub(super) fn read_annotations(
    board: &Board,
    pod: &k8s::Pod,
    spec: &PodSpec,
    drafts: &mut [Draft<'_>],
    report: &mut dyn FnMut(&str, &str),
) {
    let Some(annotations) = &pod.metadata.annotations else { return };

    // The keys are sorted, so that of a container overrides that of the pod.
    for (key, value) in annotations {
        let name = key.strip_prefix(CALL_STACK).and_then(|suffix| suffix.strip_prefix('.'));
        if name.is_none() && key != CALL_STACK {
            continue;
        }

        let path = format!("metadata.annotations[{key}]");
        let applies_to = |container: &str| name.is_none_or(|name| name == container);
        if !spec.all_containers().any(|(_, container)| applies_to(&container.name)) {
            report(&path, "the pod has no such container: correct the name");
        }

        let limit = saturated(board.pool / 2);
        let size = Quantity::parse(value).map_or(0, |size| saturated(size.value()));
        if !(ALIGNMENT..=limit).contains(&size) {
            report(&path, &format!("{value:?} is not a size from {ALIGNMENT} to {limit} bytes: write it like 16Ki"));
            continue;
        }

        for draft in drafts.iter_mut().filter(|draft| applies_to(&draft.spec.name)) {
            draft.stack = Some(size.saturating_sub(saturated(board.wasm_stack)).next_multiple_of(ALIGNMENT));
        }
    }
}

/// Sets the stack of every program. The memory that a container cannot use pays for it, as far as that goes.
pub(super) fn assign(drafts: &mut [Draft<'_>], stacks: &mut Stacks) {
    let mut inferred: Stacks = [MAX_INFERRED; _];
    for draft in &mut *drafts {
        let mut instances = 0;
        draft.for_each_program(&mut |_| instances += 1);

        // Each instance has two stacks.
        let affordable = saturated(unusable_memory(draft)) / (2 * instances) / ALIGNMENT * ALIGNMENT;
        let number = usize::from(draft.main.module.number);
        inferred[number] = inferred[number].min(draft.stack.unwrap_or(affordable));
        stacks[number] = stacks[number].max(draft.stack.unwrap_or(0));
    }
    for draft in &*drafts {
        let number = usize::from(draft.main.module.number);
        stacks[number] = stacks[number].max(inferred[number]);
    }

    for draft in drafts {
        let mut cost = 0;
        draft.for_each_program(&mut |program| {
            program.extension.stack = stacks[usize::from(program.module.number)];
            cost += 2 * u64::from(program.extension.stack);
        });
        draft.main.memory -= unusable_memory(draft).min(cost);
    }
}

/// Returns the bytes of a container's memory limit that its module can never reach.
fn unusable_memory(draft: &Draft<'_>) -> u64 {
    match draft.main.growth {
        Growth::Possible => 0,
        Growth::Never => draft.main.memory - draft.main.module.memory,
    }
}

#[cfg(test)]
mod tests {
    use anyhow::Result;
    use husk_mcu_wire::node::Extension;
    use husk_mcu_wire::{List, MPS2_AN500, manifest};
    use husk_node::Process;
    use serde_json::{Value, json};

    use super::*;
    use crate::encode::{self, Module, Program, Source};

    const INITIAL: u32 = 1024;
    const LIMIT: u32 = INITIAL + 8192;

    /// The images `fixed` and `growing`.
    struct Images;

    impl Source for Images {
        fn process(&self, pod: &k8s::Pod, container: &k8s::Container) -> Result<Process> {
            Ok(Process::new(pod, container, &())?)
        }

        fn program(&mut self, image: &str, _: &[String], _: &[String]) -> Result<Program> {
            let (number, growth) = if image == "fixed" { (0, Growth::Never) } else { (1, Growth::Possible) };
            let functions = ["_start".to_owned()].into();
            let empty: Module = postcard::from_bytes(&[0; 6])?;
            Ok(Program { growth, ..Program::new(Module { number, functions, memory: INITIAL.into(), ..empty }, &[])? })
        }
    }

    /// Returns the extra stack and the memory of both containers, or the last error. Each has a hook.
    fn assigned(annotations: &Value) -> Result<Vec<(u32, u32)>, String> {
        let containers = ["fixed", "growing"].map(|name| {
            let resources = json!({"limits": {"memory": LIMIT.to_string()}});
            json!({"name": name, "image": name, "resources": resources, "lifecycle": {"preStop": {"exec": {"command": ["x"]}}}})
        });
        let pod = json!({"metadata": {"name": "p", "annotations": annotations}, "spec": {"containers": containers}});
        let pod: k8s::Pod = husk_api::from_json(&pod).expect("a pod");

        let mut result = Ok(());
        let encoded = encode::pod(&MPS2_AN500, &pod, &mut Images, &mut |_, cause| result = Err(cause.to_owned()));
        result?;

        let entry =
            manifest::Pod { object: &[], spec: &[], cpu: encoded.cpu, containers: List::new(&encoded.containers) };
        let pods = List::bytes_of(&entry);
        let all = entry.containers.iter().map(|container| {
            let extension = Extension::for_module(List::new(&pods), container.command.module.into());
            let (_, hook) = container.hooks.iter().next().expect("a hook");
            assert_eq!([container.command.heap, hook.heap], [extension.heap(); 2]);
            (extension.stack, container.command.memory)
        });
        Ok(all.collect())
    }

    #[test]
    fn unusable_memory_becomes_stack() {
        assert_eq!(assigned(&json!({})), Ok(vec![(2048, INITIAL), (0, LIMIT)]));
    }

    #[test]
    fn annotation_of_a_container_overrides_that_of_the_pod() {
        let annotations = json!({"husk.dev/call-stack": "20Ki", "husk.dev/call-stack.fixed": "5Ki"});
        assert_eq!(assigned(&annotations), Ok(vec![(1024, LIMIT - 4096), (16_384, LIMIT)]));
    }

    #[test]
    fn invalid_annotations_are_reported() {
        for size in ["", "deep", "0", "-1", "16m", "1Gi", "9Ei"] {
            assert!(assigned(&json!({CALL_STACK: size})).is_err_and(|cause| cause.contains("like 16Ki")), "{size}");
        }
        let misnamed = assigned(&json!({"husk.dev/call-stack.other": "8Ki"}));
        assert!(misnamed.is_err_and(|cause| cause.contains("no such container")));
    }
}
