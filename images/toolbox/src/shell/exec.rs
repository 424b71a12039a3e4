//! Lists and compound commands.

use std::rc::Rc;

use super::options::Options;
use super::scheduler::{self, Boxed, boxed};
use super::syntax::{Arm, Chain, Command, Kind, List, Part, Word};
use super::{Flow, Function, Outcome, Shell, trap};

/// Number of loop iterations after which the other tasks get a turn.
const ITERATIONS_PER_TURN: u32 = 32;

impl Shell {
    pub(super) fn run_list<'a>(&'a mut self, list: &'a List) -> Boxed<'a, Outcome> {
        Box::pin(async move {
            let mut status = 0;
            for chain in list {
                self.handle_signals().await?;
                if self.options.has(Options::NOEXEC) {
                    break;
                }
                status = if chain.is_background { self.start_job(chain) } else { self.run_chain(chain).await? };
                self.status = status;
            }
            self.handle_signals().await?;
            Ok(status)
        })
    }

    pub(super) async fn run_chain(&mut self, chain: &Chain) -> Outcome {
        let mut status = 0;
        for (index, pipeline) in chain.pipelines.iter().enumerate() {
            if pipeline.needs_success.is_some_and(|needs_success| needs_success != (status == 0)) {
                continue;
            }
            let is_condition = u32::from(pipeline.is_negated || index + 1 < chain.pipelines.len());
            self.condition_depth += is_condition;
            let outcome = match &pipeline.stages[..] {
                [only] => self.run_command(only, false).await,
                stages => boxed(|| self.run_stages(stages)).await,
            };
            self.condition_depth -= is_condition;
            status = outcome?;
            // The commands inside these have already been checked.
            let is_compound = matches!(&pipeline.stages[..], [only] if only.is_compound());
            if pipeline.stages.len() == 1 && !is_compound {
                self.special.pipe_status = vec![status];
            }
            status = if pipeline.is_negated { i32::from(status == 0) } else { status };
            self.status = status;
            self.handle_signals().await?;
            if status != 0 && is_condition == 0 && !is_compound {
                boxed(|| self.handle_failure(status)).await?;
            }
        }
        Ok(status)
    }

    /// Runs the `ERR` trap and applies `set -e`, unless the failed command is part of a condition.
    async fn handle_failure(&mut self, status: i32) -> Result<(), Flow> {
        if self.condition_depth > 0 {
            return Ok(());
        }
        self.status = status;
        if let Some(action) = self.trap(trap::ERR).filter(|_| !self.process.is_in_trap.get()) {
            self.run_trap(&action).await?;
        }
        if self.options.has(Options::ERREXIT) { Err(Flow::Exit(status)) } else { Ok(()) }
    }

    /// Runs a command. If `is_last` is set, the shell exits afterwards, so the command needs no subshell, receives the
    /// shell's signals and need not restore descriptors.
    pub(super) fn run_command<'a>(&'a mut self, command: &'a Command, is_last: bool) -> Boxed<'a, Outcome> {
        Box::pin(async move {
            if scheduler::is_stack_exhausted() {
                return Err(self.fatal("commands are nested too deeply: check for infinite recursion"));
            }
            self.line = command.line;
            let first_substitution = self.substitution_fds.len();
            let outcome = match &command.kind {
                Kind::Simple(assignments, arguments) => {
                    boxed(|| self.run_simple(assignments, arguments, &command.redirects, is_last)).await
                }
                _ => boxed(|| self.run_redirected(command, is_last)).await,
            };
            for number in self.substitution_fds.drain(first_substitution.min(self.substitution_fds.len())..) {
                self.fds.replace(number, None);
            }
            outcome
        })
    }

    async fn run_redirected(&mut self, command: &Command, is_last: bool) -> Outcome {
        let Some(saved) = self.redirect(&command.redirects, is_last).await? else {
            if command.is_compound() {
                self.handle_failure(1).await?;
            }
            return Ok(1);
        };
        let outcome = self.run_compound(&command.kind, is_last).await;
        self.restore_descriptors(saved);
        outcome
    }

    async fn run_compound(&mut self, kind: &Kind, is_last: bool) -> Outcome {
        match kind {
            Kind::Simple(..) => unreachable!("run_command runs simple commands"),
            Kind::Group(list) => self.run_list(list).await,
            Kind::Subshell(list) if is_last => self.run_list(list).await,
            Kind::Subshell(list) => {
                let mut subshell = Box::new(self.subshell());
                let outcome = subshell.run_list(list).await;
                self.join(subshell, outcome).await
            }
            Kind::If(branches) => {
                for (condition, body) in branches {
                    if self.run_condition(condition).await? == 0 {
                        return self.run_list(body).await;
                    }
                }
                Ok(0)
            }
            Kind::While { body, .. } | Kind::For { body, .. } | Kind::CountingFor(_, body) => {
                self.loop_depth += 1;
                let outcome = boxed(|| self.run_loop(kind, body)).await;
                self.loop_depth -= 1;
                outcome
            }
            Kind::Case(subject, arms) => boxed(|| self.run_case(subject, arms)).await,
            Kind::Function(name, body) => {
                self.functions.insert(name.clone(), Function { body: Rc::clone(body), is_exported: false });
                Ok(0)
            }
            Kind::Arithmetic(expression) => Ok(i32::from(self.arithmetic(expression).await? == 0)),
            Kind::Conditional(condition) => self.test(condition).await,
        }
    }

    async fn run_condition(&mut self, condition: &List) -> Outcome {
        self.condition_depth += 1;
        let outcome = self.run_list(condition).await;
        self.condition_depth -= 1;
        outcome
    }

    async fn run_loop(&mut self, kind: &Kind, body: &List) -> Outcome {
        let mut values = Vec::new();
        if let Kind::For { words, .. } = kind {
            for word in words {
                values.extend(self.expand_fields(word).await?);
            }
        }
        let (mut values, mut status, mut is_first) = (values.into_iter(), 0, true);
        loop {
            let continues = match kind {
                Kind::While { is_until, condition, .. } => {
                    self.run_condition(condition).await.map(|status| (status == 0) != *is_until)
                }
                Kind::For { name, .. } if let Some(value) = values.next() => self.assign(name, value).map(|()| true),
                Kind::CountingFor([start, condition, step], _) => {
                    self.arithmetic(if std::mem::take(&mut is_first) { start } else { step }).await?;
                    Ok(is_blank(condition) || self.arithmetic(condition).await? != 0)
                }
                _ => Ok(false),
            };
            let outcome = match continues {
                Ok(true) => self.run_list(body).await,
                Ok(false) => return Ok(status),
                // The condition is part of the loop, so it may `break`.
                Err(flow) => Err(flow),
            };
            status = match outcome {
                Err(Flow::Break(1)) => return Ok(0),
                Err(Flow::Continue(1)) => 0,
                Err(Flow::Break(loops)) => return Err(Flow::Break(loops - 1)),
                Err(Flow::Continue(loops)) => return Err(Flow::Continue(loops - 1)),
                outcome => outcome?,
            };
            self.iterations = self.iterations.wrapping_add(1);
            if self.iterations.is_multiple_of(ITERATIONS_PER_TURN) {
                scheduler::yield_now().await;
                self.wait_for_reader().await;
            }
        }
    }

    async fn run_case(&mut self, subject: &Word, arms: &[Arm]) -> Outcome {
        let subject = self.expand_text(subject).await?;
        let (mut status, mut falls_through) = (0, false);
        for arm in arms {
            let mut is_match = falls_through;
            for word in &arm.patterns {
                if !is_match {
                    let pattern = self.expand_field(word).await?.pattern;
                    is_match = self.matches(&pattern, &subject);
                }
            }
            if is_match {
                status = self.run_list(&arm.body).await?;
                falls_through = arm.end == ";&";
                if arm.end == ";;" {
                    break;
                }
            }
        }
        Ok(status)
    }
}

impl Command {
    /// Returns whether the command's status is that of a command inside it, in the same shell.
    fn is_compound(&self) -> bool {
        !matches!(self.kind, Kind::Simple(..) | Kind::Subshell(_) | Kind::Arithmetic(_) | Kind::Conditional(_))
    }
}

fn is_blank(word: &[Part]) -> bool {
    word.iter().all(|part| matches!(part, Part::Literal(text) if text.trim().is_empty()))
}
