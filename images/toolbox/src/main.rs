//! A small POSIX shell and common utilities in one module, the equivalent of `busybox` in Linux images.
//!
//! The applet is selected by the program name (`sleep 5`) or by the first argument (`toolbox sleep 5`). Without
//! arguments, `toolbox` starts a shell, as the busybox image does.
//!
//! A Wasm instance has no child processes. Therefore applets run inside the shell, subshells are copies of the shell's
//! state, and pipeline stages and background jobs are tasks that share one thread.

mod applets;
mod cmdline;
mod http;
mod permissions;
mod regex;
mod shell;

use shell::Shell;

/// Prefixes of the module's own file name, in any build. Any other program name must be an applet or a script.
const OWN_NAMES: [&str; 2] = ["toolbox", "busybox"];

fn main() {
    let mut args: Vec<String> = std::env::args_os().map(|arg| arg.to_string_lossy().into_owned()).collect();
    let shell = Shell::from_environment(applets::ALL);
    let path = args.first().cloned().unwrap_or_default();
    let called_as = base_name(&path);
    if applets::find(called_as).is_some() || shell::program_name(called_as) == "sh" {
        if shell::program_name(&path) != shell::program_name(called_as) {
            args[0] = called_as.to_owned();
        }
    } else if !OWN_NAMES.iter().any(|name| called_as.starts_with(name)) {
        if path.ends_with(".wasm") || shell.locate(&path).is_none() {
            eprintln!("{called_as}: not found");
            husk_guest::exit(127);
        }
    } else {
        // Invoked by the module's name, so the first argument selects the applet.
        args.remove(0);
        match args.first().map(String::as_str) {
            None => args.push("sh".to_owned()),
            Some("--list") => {
                println!("{}", applets::names().collect::<Vec<_>>().join("\n"));
                return;
            }
            Some(_) => {}
        }
    }
    shell.main(args)
}

/// Returns the applet name for a path: `sleep` for both `/usr/bin/sleep` and `sleep.wasm`.
fn base_name(path: &str) -> &str {
    let name = path.rsplit('/').next().unwrap_or(path);
    name.strip_suffix(".wasm").unwrap_or(name)
}
