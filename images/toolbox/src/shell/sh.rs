//! The `sh` command, which is also called `ash`, `dash` and `bash`.

use std::io::IsTerminal;
use std::rc::Rc;
use std::time::Instant;

use super::options::Options;
use super::{Flow, Outcome, Shell, input};
use crate::shell::stream::Stream;

/// The value of `PATH` if the environment has none.
pub(super) const DEFAULT_PATH: &str = "/usr/local/bin:/usr/bin:/bin";

/// Runs `sh -c TEXT [NAME [ARG…]]`, `sh FILE [ARG…]`, a script from standard input, or an interactive shell.
pub(super) async fn run(shell: &mut Shell, args: &[String]) -> Outcome {
    shell.restart(&args[0]);
    let is_long = |arg: &&String| matches!(arg.as_str(), "--login" | "--noprofile" | "--norc" | "--posix");
    let (long, rest) = args[1..].split_at(args[1..].iter().take_while(is_long).count());
    let (mut operands, letters) = shell.options.read(rest, "cils").map_err(|message| usage(shell, &message))?;
    if operands.first().is_some_and(|arg| arg == "--" || arg == "-") {
        operands = &operands[1..];
    }
    let text = match letters.contains('c') {
        true => Some(operands.split_off_first().ok_or_else(|| usage(shell, "-c: needs a text to run"))?),
        false => None,
    };
    let name = if text.is_some() || !letters.contains('s') { operands.split_off_first() } else { None };
    shell.name = name.unwrap_or(&args[0]).clone();
    shell.args = operands.to_vec();
    let has_long = |name: &str| long.iter().any(|arg| arg == name);
    if (letters.contains('l') || has_long("--login")) && !has_long("--noprofile") {
        let profiles = r#"[ ! -f /etc/profile ] || . /etc/profile; [ ! -f "${HOME-}/.profile" ] || . "$HOME/.profile""#;
        shell.evaluate(profiles, 1).await?;
    }
    match (text, name) {
        (Some(text), _) => shell.evaluate(text, 1).await,
        (None, Some(file)) => {
            let text = shell.read_script(file).await.map_err(|message| {
                shell.print_error(&message);
                Flow::Exit(if shell.is_bash { 127 } else { 2 })
            })?;
            shell.special.sources.push(file.clone());
            shell.evaluate(&text, 1).await
        }
        (None, None) => {
            let is_terminal = matches!(shell.fds.stream(0), Stream::Stdin) && std::io::stdin().is_terminal();
            shell.is_interactive = is_terminal || letters.contains('i');
            input::run(shell).await
        }
    }
}

fn usage(shell: &Shell, message: &str) -> Flow {
    shell.print_error(message);
    Flow::Exit(2)
}

impl Shell {
    /// Discards the state that a new shell process would not inherit.
    fn restart(&mut self, name: &str) {
        let mut old = std::mem::take(self);
        let is_bash = name.ends_with("bash");
        old.functions.retain(|_, function| function.is_exported && is_bash);
        old.process.trapped.set(0);
        old.process.is_in_trap.set(false);
        *self = Shell {
            name: name.to_owned(),
            vars: old.vars.environment(),
            cwd: old.cwd,
            fds: old.fds,
            applets: old.applets,
            functions: old.functions,
            is_bash,
            process: old.process,
            umask: old.umask,
            stack_depth: old.stack_depth,
            ..Shell::default()
        };
        self.special.shell_id = self.process.id;
        self.special.seconds = Some((Instant::now(), 0));
        self.options.switch(Options::EXPAND_ALIASES, !is_bash);
        let path = self.vars.value("PATH").unwrap_or(DEFAULT_PATH).to_owned();
        let (cwd, parent_id) = (super::bytes::from_path(&self.cwd), old.special.shell_id.to_string());
        for (name, value) in [("PATH", &*path), ("PWD", &cwd), ("PPID", &parent_id), ("IFS", " \t\n"), ("OPTIND", "1")]
        {
            self.vars.initialize(name, value);
        }
        let from_applets = [("HOSTNAME", &["hostname"][..]), ("UID", &["id", "-u"]), ("EUID", &["id", "-u"])];
        for (name, words) in &from_applets[..if is_bash { 3 } else { 1 }] {
            if self.vars.value(name).is_none() {
                let words: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
                let (_, output) = self.capture_applet(&words);
                self.vars.initialize(name, String::from_utf8_lossy(&output).trim_end());
            }
        }
    }

    /// Runs an applet and returns its status and its output.
    pub(super) fn capture_applet(&mut self, words: &[String]) -> (i32, Vec<u8>) {
        let sink = Rc::default();
        let output = self.fds.replace(1, Some(Stream::Sink(Rc::clone(&sink))));
        let status = self.call_applet(words);
        self.fds.replace(1, output);
        (status, sink.take())
    }
}
