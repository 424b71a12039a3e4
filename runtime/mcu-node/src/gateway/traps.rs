//! Names the functions in the message of a trap. A board knows only their indices.

use husk_api::k8s;
use husk_core::spec::PullPolicy;
use husk_mcu_wire::node::v3::TRACE;
use husk_node::Remote;
use serde_json::Value;

use super::status::LISTS;
use crate::code;

/// Rewrites the termination messages in the status of a pod. A message keeps its indices if the module is unavailable.
pub(super) async fn name_functions(status: &mut Value, pod: &Value, remote: &Remote) {
    for (_, list) in LISTS {
        let Some(Value::Array(containers)) = status.get_mut(list) else { continue };
        for container in containers {
            let name = container["name"].as_str().unwrap_or_default().to_owned();
            for pointer in ["/state/terminated/message", "/lastState/terminated/message"] {
                if let Some(Value::String(message)) = container.pointer_mut(pointer)
                    && message.contains(TRACE)
                    && let Some(named) = Box::pin(resolve(message.clone(), pod, &name, remote)).await
                {
                    *message = named;
                }
            }
        }
    }
}

async fn resolve(message: String, pod: &Value, name: &str, remote: &Remote) -> Option<String> {
    let pod: k8s::Pod = husk_api::from_json(pod).ok()?;
    let spec = pod.spec.as_ref()?;
    let container = spec.init_containers.iter().flatten().chain(&spec.containers).find(|it| it.name == name)?;
    let found = remote.image(&pod, container.image.as_deref()?, PullPolicy::Never).await.ok()?;

    let command = container.command.clone().unwrap_or_default();
    let args = container.args.clone().unwrap_or_default();
    let read = move || Some(code::name_functions(&message, &found.image.program(&command, &args).ok()?.0));
    husk_util::task::spawn_blocking(read).await.ok()?
}
