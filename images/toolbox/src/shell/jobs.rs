//! Background jobs.

use std::rc::Rc;

use super::process::{self, CHLD, INT, KILL, Process, QUIT};
use super::syntax::Chain;
use super::{Shell, scheduler};
use crate::shell::stream::{Descriptors, Stream};

/// Maximum number of jobs whose status is kept after they have ended.
const MAX_ENDED_JOBS: usize = 256;

#[derive(Clone)]
pub(super) struct Job {
    pub(super) process: Rc<Process>,
    /// The number in `%1`, or 0 once `wait` has returned the job's status.
    pub(super) number: usize,
}

#[derive(Clone, Default)]
pub(super) struct Jobs {
    pub(super) all: Vec<Job>,
    /// Index of the first job that this shell started. The earlier ones are those of its parent, for `$(jobs -p)`.
    pub(super) first_own: usize,
    /// `$!`.
    pub(super) last_id: Option<u64>,
}

impl Jobs {
    /// Returns the index of a job, given its process ID, `%NUMBER`, `%%` or `%+`.
    pub(super) fn find(&self, text: &str) -> Option<usize> {
        self.all.iter().rposition(|job| match text.strip_prefix('%') {
            Some("" | "%" | "+") => job.number > 0,
            Some(number) => job.number > 0 && number.parse() == Ok(job.number),
            None => text.parse() == Ok(job.process.id),
        })
    }
}

impl Shell {
    /// Starts a background job and returns status 0.
    pub(super) fn start_job(&mut self, chain: &Rc<Chain>) -> i32 {
        let (mut job, chain, owner) = (self.fork(None), Rc::clone(chain), Rc::clone(&self.process));
        // POSIX specifies both for a shell without job control. Bash keeps an input that is a pipe.
        if !self.is_bash || !matches!(job.fds.stream(0), Stream::PipeReader(_)) {
            job.fds.open(0, Stream::Null);
        }
        job.process.ignored.set(job.process.ignored.get() | 1 << INT | 1 << QUIT);
        let jobs = &mut self.jobs;
        let mut ended = (jobs.first_own..jobs.all.len()).filter(|index| !jobs.all[*index].process.is_running());
        if let Some(oldest) = ended.next().filter(|_| ended.count() >= MAX_ENDED_JOBS) {
            jobs.all.remove(oldest);
        }
        let number = jobs.all[jobs.first_own..].iter().map(|job| job.number).max().unwrap_or(0) + 1;
        jobs.all.push(Job { process: Rc::clone(&job.process), number });
        jobs.last_id = Some(job.process.id);
        scheduler::spawn(Box::pin(async move {
            let outcome = match &chain.pipelines[..] {
                [only] if only.stages.len() == 1 && !only.is_negated => job.run_command(&only.stages[0], true).await,
                _ => job.run_chain(&chain).await,
            };
            job.finish(outcome).await;
            owner.send(CHLD);
        }));
        0
    }

    /// Ends the other processes after process 1 has ended. If the script ran to its end, it warns about running jobs.
    pub(super) async fn end_jobs(&mut self, ran_to_end: bool) {
        // A job that has just been started runs until it waits.
        scheduler::yield_now().await;
        scheduler::run_ready();
        let is_filter = |process: &Process| process.lineage().any(|process| process.is_output_filter.get());
        let mut jobs = process::running();
        jobs.retain(|process| !is_filter(process) && process.fatal_signal().is_none());
        if ran_to_end && !jobs.is_empty() {
            self.fds = Descriptors::standard();
            self.print_error("background jobs were killed when the shell exited: add `wait` to let them finish");
        }
        jobs.iter().for_each(|process| process.send(KILL));
        scheduler::run_ready();
        // A filter that is further down on the stack cannot finish before this task yields, which `until` does.
        scheduler::until(|| !process::running().iter().any(|process| is_filter(process))).await;
    }
}
