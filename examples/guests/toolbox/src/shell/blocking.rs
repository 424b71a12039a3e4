//! Entry points for applets that run other commands. Each returns when the command has ended.

use super::scheduler::block_on;
use super::{Outcome, Shell, process};

impl Shell {
    /// Runs `body` in a subshell and returns its status.
    pub(crate) fn in_subshell(&mut self, body: impl FnOnce(&mut Shell) -> Outcome) -> Outcome {
        let mut subshell = Box::new(self.subshell());
        let outcome = body(&mut subshell);
        outside_applet(self.join(subshell, outcome))
    }

    /// Runs a program in place of this shell, which must be a subshell.
    pub(crate) fn run_program(&mut self, args: &[String]) -> Outcome {
        outside_applet(self.exec_program(args))
    }

    /// Runs a builtin or a program. See [`Shell::run_command`] for `is_last`.
    pub(crate) fn run_words(&mut self, words: &[String], is_last: bool) -> Outcome {
        outside_applet(self.dispatch(words, is_last))
    }

    pub(crate) fn pause(&mut self, duration: Option<std::time::Duration>) -> Result<(), i32> {
        block_on(self.sleep(duration))
    }
}

/// Runs shell code, whose input and output do not count as those of the calling applet.
fn outside_applet(future: impl Future<Output = Outcome>) -> Outcome {
    let applet = process::replace_applet(None);
    let outcome = block_on(future);
    process::replace_applet(applet);
    outcome
}
