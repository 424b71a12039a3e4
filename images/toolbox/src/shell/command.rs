//! Simple commands: assignments, command lookup and function calls.

use std::rc::Rc;

use super::expand::quoted_if_needed;
use super::options::Options;
use super::scheduler::{Boxed, boxed};
use super::syntax::{Argument, Assignment, Command, Redirect};
use super::variables::Saved;
use super::{Flow, Outcome, Shell, builtins, trap};

/// Maximum depth of nested functions and scripts. A much greater depth would overflow the module's stack, with an
/// error that a script's author could not interpret.
const MAX_DEPTH: u32 = 100;

impl Shell {
    pub(super) async fn run_simple(
        &mut self,
        assignments: &[Assignment],
        arguments: &[Argument],
        redirects: &[Redirect],
        is_last: bool,
    ) -> Outcome {
        self.substitution_status = None;
        let words = boxed(|| self.expand_arguments(arguments)).await?;
        let name = words.first().map(String::as_str);
        if name.is_some() && self.options.has(Options::XTRACE) {
            self.trace(&words.iter().map(|word| quoted_if_needed(word)).collect::<Vec<_>>().join(" "));
        }
        // Without a command, substitutions in the assignments are not affected by the redirections.
        if name.is_none() {
            boxed(|| self.assign_all(assignments, None)).await?;
        }
        let is_special = !self.is_bash && name.is_some_and(builtins::is_special);
        let Some(descriptors) = self.redirect(redirects, is_last || name == Some("exec")).await? else {
            return if is_special { Err(self.abort(1)) } else { Ok(1) };
        };
        let mut outcome = Ok(self.substitution_status.unwrap_or(0));
        if name.is_some() {
            let mut saved = Vec::new();
            outcome = match boxed(|| self.assign_all(assignments, Some(&mut saved))).await {
                Ok(()) => match self.functions.get(&words[0]).map(|function| Rc::clone(&function.body)) {
                    Some(body) => boxed(|| self.call_function(&body, &words)).await,
                    None => self.dispatch(&words, is_last).await,
                },
                Err(flow) => Err(flow),
            };
            if !is_special {
                self.vars.restore(saved);
            }
        }
        self.restore_descriptors(descriptors);
        outcome
    }

    async fn expand_arguments(&mut self, arguments: &[Argument]) -> Result<Vec<String>, Flow> {
        let (mut words, mut arrays) = (Vec::new(), Vec::new());
        for argument in arguments {
            match argument {
                Argument::Word(word) => words.extend(self.expand_fields(word).await?),
                Argument::Assignment(assignment) => {
                    let update = self.expand_assignment(assignment).await?;
                    words.push(if update.is_array { update.target.clone() } else { update.text() });
                    arrays.extend(Some(update).filter(|update| update.is_array));
                }
            }
        }
        self.array_operands = arrays;
        Ok(words)
    }

    /// Performs assignments. Those before a command are also exported, and their previous state is added to `saved`.
    async fn assign_all(&mut self, assignments: &[Assignment], mut saved: Option<&mut Vec<Saved>>) -> Result<(), Flow> {
        for assignment in assignments {
            let update = self.expand_assignment(assignment).await?;
            if self.options.has(Options::XTRACE) {
                self.trace(&update.text());
            }
            if let Some(saved) = &mut saved {
                saved.push(self.vars.save(&assignment.name));
                self.vars.export(&assignment.name);
            }
            self.apply(update).map_err(|message| self.fatal(&message))?;
        }
        Ok(())
    }

    /// Runs a builtin or a program. See [`Shell::run_command`] for `is_last`.
    pub(super) fn dispatch<'a>(&'a mut self, words: &'a [String], is_last: bool) -> Boxed<'a, Outcome> {
        Box::pin(async move {
            let Some(name) = words.first() else { return Ok(0) };
            if let Some(builtin) = builtins::find(name) {
                return builtin.run(self, words).await;
            }
            // An applet cannot change the shell's state, so it needs no subshell.
            if is_last || self.is_applet(name) {
                return self.exec_program(words).await;
            }
            let mut child = Box::new(self.subshell());
            let outcome = child.exec_program(words).await;
            self.join(child, outcome).await
        })
    }

    async fn call_function(&mut self, body: &Command, words: &[String]) -> Outcome {
        self.descend("function calls")?;
        let args = std::mem::replace(&mut self.args, words[1..].to_vec());
        let loop_depth = std::mem::take(&mut self.loop_depth);
        let err_trap = if self.options.has(Options::ERRTRACE) { None } else { self.set_trap(trap::ERR, None) };
        self.special.functions.insert(0, words[0].clone());
        self.vars.enter_function();
        self.call_depth += 1;
        let outcome = self.run_command(body, false).await;
        self.stack_depth -= 1;
        if let Err(Flow::Exit(_)) = outcome {
            // The `EXIT` trap can use the function's local variables.
            return outcome;
        }
        self.call_depth -= 1;
        self.vars.leave_function();
        self.special.functions.remove(0);
        if err_trap.is_some() && self.trap(trap::ERR).is_none() {
            self.set_trap(trap::ERR, err_trap);
        }
        (self.args, self.loop_depth) = (args, loop_depth);
        match outcome {
            Err(Flow::Return(status)) => Ok(status),
            outcome => outcome,
        }
    }

    /// Increments [`Shell::stack_depth`], or fails if it is at its limit.
    pub(super) fn descend(&mut self, subject: &str) -> Result<(), Flow> {
        // The script itself is the first level.
        if self.stack_depth > MAX_DEPTH {
            return Err(
                self.fatal(&format!("{subject} are nested more than {MAX_DEPTH} deep: check for infinite recursion"))
            );
        }
        self.stack_depth += 1;
        Ok(())
    }

    fn trace(&self, text: &str) {
        self.write_error(&format!("{}{text}\n", self.vars.value("PS4").unwrap_or("+ ")));
    }
}
