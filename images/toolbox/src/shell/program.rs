//! Lookup and execution of programs: applets, shells and script files.

use std::path::PathBuf;

use super::scheduler::{Boxed, block_on, boxed};
use super::{Outcome, Shell, builtins, bytes, process, sh, strerror};

/// Maximum number of interpreters that `#!` lines may chain, as on Linux.
const MAX_INTERPRETERS: usize = 4;

impl Shell {
    /// Runs a program. Unless it is an applet, it replaces the state of this shell, as `exec` does.
    pub(super) fn exec_program<'a>(&'a mut self, args: &'a [String]) -> Boxed<'a, Outcome> {
        Box::pin(async move {
            let mut args = std::borrow::Cow::Borrowed(args);
            for _ in 0..=MAX_INTERPRETERS {
                let Some(path) = args.first() else { return Ok(0) };
                args = match program_name(path) {
                    "sh" => return boxed(|| sh::run(self, &args)).await,
                    "busybox" if args.len() > 1 => args[1..].to_vec(),
                    _ if self.is_applet(path) => return self.run_applet(&args).await,
                    _ => match self.interpreter(path) {
                        Ok(words) => [&words, &args[1..]].concat(),
                        Err((status, cause)) => {
                            self.print_error(&format!("{path}: {cause}"));
                            return Ok(status);
                        }
                    },
                }
                .into();
            }
            self.print_error(&format!("{}: too many levels of interpreters", args[0]));
            Ok(126)
        })
    }

    /// Runs a program in this subshell, and returns the exit status.
    pub(crate) async fn run_as_child(mut self, args: &[String]) -> i32 {
        let outcome = self.exec_program(args).await;
        self.finish(outcome).await
    }

    /// Like [`Self::run_as_child`], for an applet that cannot be suspended.
    pub(crate) fn run_as_child_blocking(self, args: &[String]) -> i32 {
        // The child's input and output do not count as those of the applet.
        let applet = process::replace_applet(None);
        let status = block_on(boxed(|| self.run_as_child(args)));
        process::replace_applet(applet);
        status
    }

    /// Runs a builtin that was invoked as a program, such as `/bin/kill`.
    pub(crate) fn run_builtin(&mut self, name: &str, args: &[String]) -> i32 {
        let outcome = builtins::find(name).map(|builtin| block_on(builtin.run(self, args)));
        outcome.and_then(Result::ok).unwrap_or(1)
    }

    /// Returns the command that runs a script file, or an exit status and its cause.
    fn interpreter(&self, name: &str) -> Result<Vec<String>, (i32, String)> {
        let path = self.search(name).ok_or((127, "not found".to_owned()))?;
        if self.path(&path).is_dir() {
            return Err((126, "Permission denied".to_owned()));
        }
        let line = self.open_file(&path, "<").and_then(|mut file| file.read_line().map_err(|error| strerror(&error)));
        let line = line.map_err(|cause| (126, cause))?;
        if line.starts_with(b"\0asm") {
            return Err((126, "a Wasm instance can't start another module: give it a container of its own".to_owned()));
        }
        if line.contains(&0) {
            return Err((126, "not executable: not a script".to_owned()));
        }
        let line = bytes::decode(&line);
        let default = if self.is_bash { "bash" } else { "sh" };
        let command = line.strip_prefix("#!").map(|command| command.trim_matches([' ', '\t', '\n'])).unwrap_or(default);
        if command.ends_with('\r') {
            return Err((
                127,
                "the #! line ends with a carriage return: save the script with Unix line endings".to_owned(),
            ));
        }
        // As on Linux, the rest of the line is a single argument.
        let words = command.splitn(2, [' ', '\t']).map(|word| word.trim().to_owned());
        Ok(words.chain([path]).collect())
    }

    /// Returns the path of a file. Searches `PATH` unless the name contains a slash.
    pub(super) fn search(&self, name: &str) -> Option<String> {
        if name.contains('/') {
            return self.path(name).exists().then(|| name.to_owned());
        }
        let directories = self.vars.value("PATH").unwrap_or(sh::DEFAULT_PATH).split(':');
        let path = directories.map(|dir| PathBuf::from(dir).join(name)).find(|path| self.path(path).is_file())?;
        Some(path.to_string_lossy().into_owned())
    }

    /// Returns the path of a program. That of an applet is in `/bin`, although no such file exists.
    pub(crate) fn locate(&self, name: &str) -> Option<String> {
        if self.is_built_in(name) {
            return Some(if name.contains('/') { name.to_owned() } else { format!("/bin/{name}") });
        }
        self.search(name)
    }

    /// Returns whether a name or a path stands for an applet, the shell or the toolbox itself.
    pub(crate) fn is_built_in(&self, path: &str) -> bool {
        self.is_applet(path) || matches!(program_name(path), "sh" | "busybox")
    }

    pub(super) fn is_applet(&self, path: &str) -> bool {
        (self.applets.contains)(program_name(path))
    }
}

/// Returns the program name for a path: `/bin/sleep` is `sleep`, and other shells' names map to `sh`.
pub(crate) fn program_name(path: &str) -> &str {
    let is_standard_dir =
        |dir: &str| matches!(dir, "/bin" | "/sbin" | "/usr/bin" | "/usr/sbin" | "/usr/local/bin" | "");
    let name = match path.rsplit_once('/') {
        None => path,
        Some((dir, name)) if is_standard_dir(dir) => name,
        Some(_) => return path,
    };
    if matches!(name, "ash" | "dash" | "bash") { "sh" } else { name }
}
