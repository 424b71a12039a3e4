//! A small POSIX shell and common utilities in one module, the equivalent of `busybox` in Linux images.
//!
//! The applet is selected by the program name (`sleep 5`) or by the first argument (`toolbox sleep 5`). Without
//! arguments, `toolbox` starts a shell, as the busybox image does.
//!
//! A Wasm instance has no child processes. Therefore applets run inside the shell, the stages of a pipeline run
//! sequentially with the data in memory, subshells are copies of the shell's state, and `sleep` is the only background
//! job.

mod applets;
mod cmdline;
mod http;
mod shell;
mod stream;
mod watch;

use shell::Shell;

/// Prefixes of the module's own file name, in any build. Any other program name that is not an applet is not found.
const OWN_NAMES: [&str; 2] = ["toolbox", "busybox"];

fn main() {
    let mut args: Vec<String> = std::env::args_os().map(|arg| arg.to_string_lossy().into_owned()).collect();
    let called_as = args.first().map(|name| base_name(name).to_owned()).unwrap_or_default();
    if applets::find(&called_as).is_none() && called_as != "sh" {
        if !OWN_NAMES.iter().any(|name| called_as.starts_with(name)) {
            eprintln!("{called_as}: not found");
            husk_guest::exit(127);
        }
        // Invoked by the module's name, so the first argument selects the applet.
        if !args.is_empty() {
            args.remove(0);
        }
        match args.first().map(String::as_str) {
            None => args.push("sh".to_owned()),
            Some("--list") => {
                println!("{}", applets::names().collect::<Vec<_>>().join("\n"));
                return;
            }
            Some(_) => {}
        }
    }
    let mut shell = Shell::from_environment();
    let status = shell.main(&args);
    husk_guest::exit(u8::try_from(status & 0xff).unwrap_or(255))
}

/// Returns the applet name for a path: `sleep` for both `/usr/bin/sleep` and `sleep.wasm`.
fn base_name(path: &str) -> &str {
    let name = path.rsplit('/').next().unwrap_or(path);
    name.strip_suffix(".wasm").unwrap_or(name)
}
