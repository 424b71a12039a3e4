//! Signal handling and traps.
//!
//! The module imports the lifecycle interface, so the node leaves the default disposition to the shell. A signal
//! without a trap terminates the whole program immediately with 128 + its number, even during `sleep`. A trapped signal
//! interrupts the waiting command, and the trap runs afterwards. If no command is waiting when a stop signal arrives,
//! the next wait is interrupted instead, so that `while [ -z "$stop" ]; do work; sleep 60; done` does not depend on the
//! signal's timing.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::{Duration, Instant};

use husk_guest::{Signal, signals};

use super::{Flow, Outcome, Shell};

/// The condition on which a trap runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Condition {
    Exit,
    Signal(Signal),
}

impl Condition {
    /// Parses a signal name, with or without `SIG`, or a number. 0 means `EXIT`.
    pub(super) fn parse(text: &str) -> Option<Condition> {
        match text.parse::<i32>() {
            Ok(0) => Some(Condition::Exit),
            Ok(number) => Signal::from_number(number).map(Condition::Signal),
            Err(_) if text.eq_ignore_ascii_case("EXIT") => Some(Condition::Exit),
            Err(_) => Signal::from_name(text).map(Condition::Signal),
        }
    }

    fn name(self) -> &'static str {
        match self {
            Condition::Exit => "EXIT",
            Condition::Signal(signal) => signal.name(),
        }
    }
}

/// The installed traps and the pending signals.
#[derive(Clone, Default)]
pub(super) struct Traps {
    /// The action for each condition. An empty action ignores the signal.
    actions: BTreeMap<Condition, String>,
    /// Pending signals, shared with all subshells because they run in the same process.
    pending: Rc<RefCell<VecDeque<Signal>>>,
    is_in_trap: bool,
    /// The interruption state, also shared with all subshells.
    interruption: Rc<Cell<Interruption>>,
    /// Whether a signal terminated the shell, in which case the `EXIT` trap does not run.
    is_killed: bool,
}

/// Tracks the one wait, current or next, that a stop signal interrupts.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Interruption {
    #[default]
    Nothing,
    /// The current wait was interrupted, and the trap has not run yet.
    Done,
    /// This signal will interrupt the next wait.
    Next(Signal),
}

impl Traps {
    pub(super) fn set(&mut self, condition: Condition, action: String) {
        self.actions.insert(condition, action);
    }

    pub(super) fn reset(&mut self, condition: Condition) {
        self.actions.remove(&condition);
    }

    /// Returns the lines that `trap` prints without arguments.
    pub(super) fn lines(&self) -> impl Iterator<Item = String> {
        self.actions.iter().map(|(condition, action)| format!("trap -- '{action}' {}", condition.name()))
    }

    /// Resets the traps for a subshell. Ignored signals stay ignored.
    pub(super) fn reset_for_subshell(&mut self) {
        self.actions.retain(|_, action| action.is_empty());
        self.is_in_trap = false;
    }

    pub(super) fn reset_for_exec(&mut self) {
        self.actions.retain(|_, action| action.is_empty());
    }

    /// Sends a signal to this process.
    pub(super) fn raise(&self, signal: Signal) {
        self.pending.borrow_mut().push_back(signal);
    }

    /// Queues the signals that the node has sent, except ignored ones.
    fn collect(&self) {
        let mut pending = self.pending.borrow_mut();
        pending.extend(std::iter::from_fn(signals::next));
        pending.retain(|signal| !self.is_ignored(*signal));
    }

    fn is_ignored(&self, signal: Signal) -> bool {
        match self.actions.get(&Condition::Signal(signal)) {
            Some(action) => action.is_empty(),
            None => signal == Signal::Winch,
        }
    }

    /// Returns a pending signal that may interrupt a wait. A running trap is not interrupted by trapped signals.
    fn interrupting(&self) -> Option<Signal> {
        let pending = self.pending.borrow();
        pending
            .iter()
            .copied()
            .find(|signal| !self.is_in_trap || !self.actions.contains_key(&Condition::Signal(*signal)))
    }
}

impl Shell {
    /// Handles pending signals. Called between commands.
    pub(crate) fn deliver_signals(&mut self) -> Result<(), Flow> {
        loop {
            self.traps.collect();
            let Some(signal) = self.traps.interrupting() else { return Ok(()) };
            match self.traps.actions.get(&Condition::Signal(signal)).cloned() {
                Some(action) => {
                    self.traps.pending.borrow_mut().retain(|pending| *pending != signal);
                    self.run_trap(&action)?;
                    let was_interrupted = self.traps.interruption.take() == Interruption::Done;
                    if !was_interrupted && signal.is_stop() {
                        self.traps.interruption.set(Interruption::Next(signal));
                    }
                }
                None => {
                    // In a subshell, the signal stays pending for the parent shell.
                    if !self.is_subshell {
                        self.traps.is_killed = true;
                    }
                    return Err(Flow::Exit(signal.exit_code()));
                }
            }
        }
    }

    /// Returns the exit code of a pending signal that interrupts a network operation.
    ///
    /// Unlike [`Self::pause`], it ignores a stop signal whose trap has already run, so that a script can still use the
    /// network while it shuts down.
    pub(crate) fn pending_interruption(&self) -> Option<i32> {
        self.traps.collect();
        self.traps.interrupting().map(Signal::exit_code)
    }

    /// Waits for the duration, or indefinitely if it is `None`. If a signal interrupts the wait, returns that signal's
    /// exit code as the error.
    pub(crate) fn pause(&mut self, duration: Option<Duration>) -> Result<(), i32> {
        self.flush();
        if let Interruption::Next(signal) = self.traps.interruption.get()
            && !self.traps.is_in_trap
        {
            self.traps.interruption.set(Interruption::Nothing);
            return Err(signal.exit_code());
        }
        let end = duration.and_then(|duration| Instant::now().checked_add(duration));
        loop {
            self.traps.collect();
            if let Some(signal) = self.traps.interrupting() {
                self.traps.interruption.set(Interruption::Done);
                return Err(signal.exit_code());
            }
            let left = end.map(|end| end.saturating_duration_since(Instant::now()));
            if left == Some(Duration::ZERO) {
                return Ok(());
            }
            if let Some(signal) = signals::wait(left) {
                self.traps.raise(signal);
            }
        }
    }

    pub(super) fn run_exit_trap(&mut self, status: i32) -> i32 {
        let action = self.traps.actions.remove(&Condition::Exit);
        let Some(action) = action.filter(|_| !self.traps.is_killed) else { return status };
        self.status = status;
        match self.run_trap(&action) {
            Err(Flow::Exit(status)) => status,
            _ => status,
        }
    }

    /// Runs a trap's action, preserving `$?`.
    fn run_trap(&mut self, action: &str) -> Result<(), Flow> {
        let status = self.status;
        let was_running = std::mem::replace(&mut self.traps.is_in_trap, true);
        let outcome: Outcome = self.run_text(action);
        self.traps.is_in_trap = was_running;
        outcome?;
        self.status = status;
        Ok(())
    }
}
