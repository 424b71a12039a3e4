//! Pipelines and process substitutions. Each stage is a task.

use std::rc::Rc;

use super::options::Options;
use super::pipe::{CAPACITY, MAX_ENDLESS_BYTES, Pipe, Reader};
use super::syntax::{Command, List};
use super::{Outcome, Shell, scheduler};
use crate::shell::stream::Stream;

/// The lowest descriptor number of a process substitution.
const FIRST_SUBSTITUTION_FD: i32 = 63;

impl Shell {
    pub(super) async fn run_stages(&mut self, stages: &[Rc<Command>]) -> Outcome {
        let (mut processes, mut pipes) = (Vec::new(), Vec::<Rc<Pipe>>::new());
        let mut input = None;
        for (index, command) in stages.iter().enumerate() {
            let (mut stage, command) = (self.subshell(), Rc::clone(command));
            if let Some(input) = input.take() {
                stage.fds.open(0, input);
            }
            if index + 1 < stages.len() {
                pipes.push(Rc::default());
                let (reader, writer) = pipes[index].ends();
                stage.fds.open(1, writer);
                input = Some(reader);
            }
            processes.push(Rc::clone(&stage.process));
            scheduler::spawn(Box::pin(async move {
                let outcome = stage.run_command(&command, true).await;
                stage.finish(outcome).await;
            }));
        }
        scheduler::until(|| processes.iter().all(|process| !process.is_running())).await;
        self.special.pipe_status = processes.iter().filter_map(|process| process.status.get()).collect();
        if pipes.iter().rev().take_while(|pipe| pipe.was_read_to_end.get()).any(|pipe| pipe.is_cut.get()) {
            let limit = MAX_ENDLESS_BYTES / 1024;
            self.print_error(&format!("an endless input was cut after {limit} KiB: limit it with `head -c` first"));
            return Ok(1);
        }
        let mut statuses = self.special.pipe_status.iter().rev();
        Ok(*statuses.find(|status| **status != 0 || !self.options.has(Options::PIPEFAIL)).unwrap_or(&0))
    }

    /// Starts the commands of `<( )` or `>( )`, and returns the path of the pipe.
    pub(super) fn substitute_process(&mut self, list: &List, is_input: bool) -> String {
        let (reader, writer) = Rc::<Pipe>::default().ends();
        let (mut child, list) = (self.fork(None), list.clone());
        let (own_end, child_end) = if is_input { (reader, writer) } else { (writer, reader) };
        child.fds.open(i32::from(is_input), child_end);
        child.process.is_output_filter.set(!is_input);
        scheduler::spawn(Box::pin(async move {
            let outcome = child.run_list(&list).await;
            child.finish(outcome).await;
        }));
        let number = (FIRST_SUBSTITUTION_FD..).find(|number| !self.fds.is_open(*number)).unwrap_or_default();
        self.fds.open(number, own_end);
        self.substitution_fds.push(number);
        format!("/dev/fd/{number}")
    }

    /// Waits while standard output is a pipe that is full.
    pub(crate) async fn wait_for_reader(&self) {
        if let Stream::PipeWriter(end) = self.fds.stream(1) {
            // A reader that is an applet can start only while no other applet is running.
            let has_backlog = end.0.reader.get() == Reader::AwaitsEnd && end.0.bytes.borrow().len() >= CAPACITY;
            if has_backlog && !scheduler::is_nested() {
                scheduler::yield_now().await;
            }
            scheduler::until(|| !end.0.is_full() || self.interruption().is_some()).await;
        }
    }
}
