//! Traps, and waits that a signal interrupts.
//!
//! The module imports the lifecycle interface, so the node leaves the default disposition to the shell. A signal
//! without a trap terminates the shell immediately with 128 + its number, even during `sleep`. A trapped signal from
//! the node interrupts the waiting command, and the trap runs afterwards. If no command is waiting when a stop signal
//! arrives, the next wait is interrupted instead, so that `while [ -z "$stop" ]; do work; sleep 60; done` does not
//! depend on the signal's timing. A trapped signal from `kill` interrupts only `wait`, as POSIX specifies.

use std::time::{Duration, Instant};

use super::process::{self, INT, KILL, QUIT, TERM};
use super::{Flow, Shell, scheduler};

/// The condition of the trap that runs when the shell exits.
pub(super) const EXIT: i32 = 0;
/// The condition of the trap that runs when a command fails. All conditions between the two are signals.
pub(super) const ERR: i32 = 32;

impl Shell {
    /// Sets the action for a condition and returns the previous one. An empty action ignores the signal.
    pub(crate) fn set_trap(&mut self, condition: i32, action: Option<String>) -> Option<String> {
        if condition != EXIT && condition != ERR {
            let is_empty = action.as_ref().map(String::is_empty);
            for (set, is_member) in [(&self.process.trapped, Some(false)), (&self.process.ignored, Some(true))] {
                set.set(set.get() & !(1 << condition) | u32::from(is_empty == is_member) << condition);
            }
        }
        let index = self.traps.iter().position(|(known, _)| *known == condition);
        let previous = index.map(|index| self.traps.remove(index).1);
        let index = self.traps.partition_point(|(known, _)| *known < condition);
        self.traps.splice(index..index, action.map(|action| (condition, action)));
        previous
    }

    /// Sends a signal to this shell at a later time.
    pub(crate) fn set_alarm(&self, due: Instant, signal: i32) {
        self.process.alarms.borrow_mut().push((due, signal));
    }

    pub(super) fn trap(&self, condition: i32) -> Option<String> {
        self.traps.iter().find(|(known, _)| *known == condition).map(|(_, action)| action.clone())
    }

    /// Runs the traps of pending signals, or fails if a signal has terminated the shell. Called between commands.
    pub(super) async fn handle_signals(&mut self) -> Result<(), Flow> {
        loop {
            process::poll_signals();
            if let Some(signal) = self.process.fatal_signal() {
                return Err(Flow::Exit(128 + signal));
            }
            let pending = self.process.pending.get();
            if pending == 0 || self.process.is_in_trap.get() {
                return Ok(());
            }
            let signal = pending.trailing_zeros() as i32;
            self.process.pending.set(pending & !(1 << signal));
            self.process
                .interrupt
                .set(self.process.interrupt.get().filter(|signal| matches!(*signal, INT | QUIT | TERM)));
            match self.trap(signal) {
                Some(action) => self.run_trap(&action).await?,
                // The trap was removed after the signal had arrived.
                None => self.process.send(signal),
            }
        }
    }

    /// Runs a trap's action, preserving `$?`.
    pub(super) async fn run_trap(&mut self, action: &str) -> Result<(), Flow> {
        let (status, line) = (self.status, self.line);
        let outer = self.status_before_trap.replace(status);
        let conditions = std::mem::take(&mut self.condition_depth);
        let was_running = self.process.is_in_trap.replace(true);
        let outcome = self.evaluate(action, line).await;
        self.process.is_in_trap.set(was_running);
        (self.status, self.status_before_trap, self.condition_depth) = (status, outer, conditions);
        outcome.map(drop)
    }

    /// Runs the `EXIT` trap and returns the exit status. After a fatal signal, only bash runs the trap.
    pub(super) async fn run_exit_trap(&mut self, status: i32) -> i32 {
        let Some(action) = self.set_trap(EXIT, None) else { return status };
        if self.is_bash && self.process.fatal.get() != Some(KILL) {
            self.process.fatal.set(None);
        }
        self.status = status;
        match self.run_trap(&action).await {
            Err(Flow::Exit(status)) => status,
            _ => status,
        }
    }

    /// Returns the exit code of a signal that interrupts input or output.
    ///
    /// Unlike [`Self::wait_until`], it ignores a stop signal whose trap has already run, so that a script can still use
    /// the network while it shuts down.
    pub(super) fn interruption(&self) -> Option<i32> {
        let trapped = self.process.interrupt.get().filter(|signal| self.process.pending.get() & 1 << signal != 0);
        self.process.fatal_signal().or(trapped.filter(|_| !self.process.is_in_trap.get())).map(|signal| 128 + signal)
    }

    /// Polls signals and returns [`Self::interruption`]. In an applet that cannot be suspended, it also runs the other
    /// tasks.
    pub(crate) fn pending_interruption(&self) -> Option<i32> {
        process::poll_signals();
        if process::is_in_applet() {
            scheduler::run_ready();
        }
        self.interruption()
    }

    /// Waits for input or output. If a signal interrupts the wait, returns its exit code as the error.
    pub(crate) async fn wait_for_io(&self, is_ready: &mut dyn FnMut() -> bool) -> Result<(), i32> {
        scheduler::until(|| self.interruption().is_some() || is_ready()).await;
        self.interruption().map_or(Ok(()), Err)
    }

    /// Waits for a condition. If a signal interrupts the wait, returns its exit code as the error.
    pub(super) async fn wait_until(&self, is_ready: &mut dyn FnMut() -> bool) -> Result<(), i32> {
        let mut signal = None;
        scheduler::until(|| {
            let mut interruptible = self.process.lineage().take_while(|process| !process.is_in_trap.get());
            signal = interruptible.find_map(|process| process.interrupt.take()).or(self.process.fatal_signal());
            signal.is_some() || is_ready()
        })
        .await;
        signal.map_or(Ok(()), |signal| Err(128 + signal))
    }

    /// Waits for the duration, or indefinitely if it is `None`. If a signal interrupts the wait, returns its exit code
    /// as the error.
    pub(crate) async fn sleep(&self, duration: Option<Duration>) -> Result<(), i32> {
        let end = duration.and_then(|duration| Instant::now().checked_add(duration));
        self.wait_until(&mut || scheduler::has_passed(end)).await
    }
}

#[cfg(test)]
mod tests {
    use husk_guest::Signal;
    use husk_guest::signals::native;

    use super::*;

    /// Runs `setup`, sends a signal from the node, and returns the output of `script`.
    fn after_signal(setup: &'static str, signal: Signal, script: &'static str) -> String {
        // Each thread has its own process table.
        let thread = std::thread::spawn(move || {
            let (mut shell, sink) = (Shell::from_environment(crate::applets::ALL), std::rc::Rc::default());
            shell.fds.open(1, crate::shell::stream::Stream::Sink(std::rc::Rc::clone(&sink)));
            scheduler::block_on(shell.evaluate(setup, 1)).expect("the setup succeeds");
            native::raise(signal, Duration::ZERO);
            let outcome = scheduler::block_on(shell.evaluate(script, 1));
            format!("{}{outcome:?}", String::from_utf8_lossy(&sink.take()))
        });
        thread.join().expect("the script ran")
    }

    #[test]
    fn stop_signal_interrupts_one_sleep() {
        let script = "sleep 1h; echo $?; sleep 0.01; echo $?";
        assert_eq!(after_signal("trap 'sleep 0.01; echo t$?' TERM", Signal::Term, script), "t0\n143\n0\nOk(0)");
    }

    #[test]
    fn other_signal_spares_next_sleep() {
        assert_eq!(after_signal("trap 'echo t' USR1", Signal::Usr1, "sleep 0.01; echo $?"), "t\n0\nOk(0)");
    }

    #[test]
    fn signal_spares_background_jobs() {
        let setup = "sleep 1h & trap 'kill -0 $! && echo alive; kill $!; exit 3' TERM";
        assert_eq!(after_signal(setup, Signal::Term, "wait"), "alive\nErr(Exit(3))");
    }
}
