//! The process table. Each subshell, pipeline stage and background job has an entry, which receives its signals.

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::time::Instant;

use super::scheduler;

/// The names of the Linux signals, starting at number 1.
pub(super) const SIGNALS: [&str; 31] = [
    "HUP", "INT", "QUIT", "ILL", "TRAP", "ABRT", "BUS", "FPE", "KILL", "USR1", "SEGV", "USR2", "PIPE", "ALRM", "TERM",
    "STKFLT", "CHLD", "CONT", "STOP", "TSTP", "TTIN", "TTOU", "URG", "XCPU", "XFSZ", "VTALRM", "PROF", "WINCH", "POLL",
    "PWR", "SYS",
];
pub(crate) const HUP: i32 = 1;
pub(super) const INT: i32 = 2;
pub(super) const QUIT: i32 = 3;
pub(crate) const KILL: i32 = 9;
pub(super) const PIPE: i32 = 13;
pub(super) const TERM: i32 = 15;
pub(super) const CHLD: i32 = 17;
/// The signals that have no effect without a trap: CHLD, CONT, URG and WINCH.
const HARMLESS: u32 = 1 << 17 | 1 << 18 | 1 << 23 | 1 << 28;

thread_local! {
    static TABLE: RefCell<Vec<Weak<Process>>> = const { RefCell::new(Vec::new()) };
    static LAST_ID: Cell<u64> = const { Cell::new(0) };
    /// The applet that is running and cannot be suspended.
    static APPLET: RefCell<Option<RunningApplet>> = const { RefCell::new(None) };
}

/// The identity and the signal state of a shell. Each set of signals is a bit mask.
#[derive(Default)]
pub(super) struct Process {
    pub(super) id: u64,
    /// The process that waits for this one. A background job has none.
    parent: Option<Rc<Process>>,
    pub(super) trapped: Cell<u32>,
    pub(super) ignored: Cell<u32>,
    /// The signals whose trap has yet to run.
    pub(super) pending: Cell<u32>,
    /// The signal that terminates the process.
    pub(super) fatal: Cell<Option<i32>>,
    /// A trapped signal from the node that has yet to interrupt a wait.
    pub(super) interrupt: Cell<Option<i32>>,
    /// Signals to be sent to this process later, for `timeout`.
    pub(super) alarms: RefCell<Vec<(Instant, i32)>>,
    pub(super) is_in_trap: Cell<bool>,
    /// Whether the process runs the commands of `>( )`, which may still hold output when the shell exits.
    pub(super) is_output_filter: Cell<bool>,
    /// The exit status, once the process has ended.
    pub(super) status: Cell<Option<i32>>,
}

impl Process {
    /// Adds a process to the table. The first one has the ID 1.
    pub(super) fn new(parent: Option<Rc<Process>>, ignored: u32) -> Rc<Process> {
        LAST_ID.set(LAST_ID.get() + 1);
        let process = Rc::new(Process { id: LAST_ID.get(), parent, ignored: ignored.into(), ..Process::default() });
        TABLE.with_borrow_mut(|table| {
            table.retain(|entry| entry.upgrade().is_some_and(|process| process.is_running()));
            table.push(Rc::downgrade(&process));
        });
        process
    }

    pub(super) fn is_running(&self) -> bool {
        self.status.get().is_none()
    }

    /// Returns this process and those that wait for it, innermost first.
    pub(super) fn lineage(&self) -> impl Iterator<Item = &Process> {
        std::iter::successors(Some(self), |process| process.parent.as_deref())
    }

    /// Returns the signal that terminates this process or one that waits for it.
    pub(super) fn fatal_signal(&self) -> Option<i32> {
        self.lineage().find_map(|process| process.fatal.get())
    }

    pub(super) fn send(&self, signal: i32) {
        let bit = if signal == KILL { 0 } else { 1 << signal };
        if self.trapped.get() & bit != 0 {
            self.pending.set(self.pending.get() | bit);
        } else if (self.ignored.get() | HARMLESS) & bit == 0 {
            self.fatal.set(self.fatal.get().or(Some(signal)));
        }
        scheduler::step();
    }

    fn descends_from(&self, other: &Process) -> bool {
        self.lineage().skip(1).any(|ancestor| ancestor.id == other.id)
    }
}

/// Returns the number of a signal, given its number or its name with or without `SIG`.
pub(crate) fn signal_number(text: &str) -> Option<i32> {
    let name = text.to_ascii_uppercase();
    let index = SIGNALS.iter().position(|known| *known == name.strip_prefix("SIG").unwrap_or(&name));
    index.map(|index| index as i32 + 1).or_else(|| text.parse().ok().filter(|number| (0..32).contains(number)))
}

/// Returns the processes that have not ended.
pub(super) fn running() -> Vec<Rc<Process>> {
    TABLE.with_borrow(|table| table.iter().filter_map(Weak::upgrade).filter(|process| process.is_running()).collect())
}

/// Delivers the signals from the node and the alarms that are due.
pub(super) fn poll_signals() {
    while let Some(signal) = husk_guest::signals::next() {
        deliver_from_node(signal);
    }
    TABLE.with_borrow(|table| {
        for process in table.iter().filter_map(Weak::upgrade).filter(|process| process.is_running()) {
            let mut alarms = process.alarms.borrow_mut();
            while let Some(index) = alarms.iter().position(|(due, _)| scheduler::has_passed(Some(*due))) {
                process.send(alarms.remove(index).1);
            }
        }
    });
}

/// Delivers a signal to the innermost foreground shell that handles it, and to the commands that this shell waits for.
/// If no shell handles it, it goes to process 1.
pub(super) fn deliver_from_node(signal: husk_guest::Signal) {
    let signal = signal.number();
    let mut foreground = running();
    foreground.retain(|process| process.lineage().any(|ancestor| ancestor.id == 1));
    let handles = |process: &Process| (process.trapped.get() | process.ignored.get()) & 1 << signal != 0;
    let mut is_handled = false;
    for handler in foreground.iter().filter(|process| handles(process)) {
        is_handled = true;
        let descendants = || foreground.iter().filter(|process| process.descends_from(handler));
        if handler.trapped.get() & 1 << signal == 0 || descendants().any(|process| handles(process)) {
            continue;
        }
        handler.send(signal);
        if !handler.is_in_trap.get() {
            handler.interrupt.set(Some(signal));
            descendants().for_each(|process| process.send(signal));
        }
    }
    if !is_handled && let Some(first) = foreground.first() {
        first.send(signal);
        // Process 1 may be in an applet that cannot continue before the applet of a job has returned.
        if first.fatal.get().is_some() && scheduler::is_nested() {
            running().iter().for_each(|process| process.send(signal));
        }
    }
}

/// An applet that is running and cannot be suspended.
pub(super) struct RunningApplet {
    process: Rc<Process>,
    /// Number of reads and writes so far.
    operations: u32,
    /// The start of the applet's time slice, once it has been measured.
    resumed_at: Option<Instant>,
}

impl RunningApplet {
    pub(super) fn new(process: &Rc<Process>) -> RunningApplet {
        RunningApplet { process: Rc::clone(process), operations: 0, resumed_at: None }
    }
}

pub(super) fn replace_applet(applet: Option<RunningApplet>) -> Option<RunningApplet> {
    APPLET.replace(applet)
}

/// Returns whether the caller is an applet that cannot be suspended.
pub(crate) fn is_in_applet() -> bool {
    APPLET.with_borrow(Option::is_some)
}

/// Returns whether the caller is an applet that a signal has terminated.
pub(crate) fn is_applet_killed() -> bool {
    APPLET.with_borrow(|applet| applet.as_ref().is_some_and(|applet| applet.process.fatal_signal().is_some()))
}

/// Counts a read or a write of an applet. Polls signals and the other tasks if the applet has used its time slice.
pub(crate) fn preempt_applet() {
    /// Number of operations between two readings of the clock.
    const INTERVAL: u32 = 64;
    let is_due = APPLET.with_borrow_mut(|applet| {
        let Some(applet) = applet else { return false };
        applet.operations = applet.operations.wrapping_add(1);
        let is_due = applet.operations % INTERVAL == 0
            && applet.resumed_at.get_or_insert_with(Instant::now).elapsed() >= scheduler::TIME_SLICE;
        applet.resumed_at = applet.resumed_at.filter(|_| !is_due);
        is_due
    });
    if is_due {
        poll_signals();
        scheduler::run_ready();
    }
}
