//! The toolbox: the image that runs the well-known commands that other images lack.

use husk_engine::Image;
use k8s_openapi::api::core::v1::Container;

/// Name of the image.
pub const TOOLBOX: &str = "toolbox";

/// Returns the programs that the exec probes and hooks of a container name.
pub fn exec_programs(container: &Container) -> Vec<String> {
    let probes = [&container.startup_probe, &container.readiness_probe, &container.liveness_probe];
    let probes = probes.into_iter().flatten().map(|probe| &probe.exec);
    let hooks = container.lifecycle.iter().flat_map(|hooks| [&hooks.post_start, &hooks.pre_stop]);
    let actions = probes.chain(hooks.flatten().map(|hook| &hook.exec)).flatten();
    actions.filter_map(|action| action.command.as_ref()?.first().cloned()).collect()
}

/// Returns whether a program is one of the toolbox's shells.
pub(crate) fn is_shell(program: &str) -> bool {
    matches!(program.rsplit('/').next(), Some("sh" | "ash" | "bash"))
}

/// Returns whether a container's `command` names a shell, and its image is named like one that ships with Husk. The
/// toolbox then runs the command.
///
/// Only the name identifies the built-in images of other releases. A user's module may have the same name, and a
/// subcommand such as `test`, so other commands stay with the image.
pub fn is_shell_in_builtin(image: &Image, command: &[String]) -> bool {
    let is_single_file = image.root().is_none();
    command.first().is_some_and(|program| is_shell(program))
        && is_single_file
        && include_str!("../../../images/built-in.txt").lines().any(|name| name == image.entry_name())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_shells_replace_a_module() {
        let dir = tempfile::tempdir().expect("a directory");
        for (file, program, expected) in
            [("web.wasm", "/bin/sh", true), ("web.wasm", "test", false), ("app.wasm", "sh", false)]
        {
            let path = dir.path().join(file);
            std::fs::write(&path, b"\0asm\x01\0\0\0").expect("written");
            let image = Image::open(&path).expect("an image");
            assert_eq!(is_shell_in_builtin(&image, &[program.to_owned()]), expected, "{file} {program}");
        }
    }
}
