//! The serial console: a page of what runs on the board, for who stands before it with a cable.

use std::io::BufRead as _;
use std::path::PathBuf;
use std::sync::mpsc::Sender;
use std::thread;

use super::power::Power;
use super::supervise::Happened;
use super::{child, journal, mounts};
use crate::out::out;

/// What can be typed.
const HELP: &str = "\
status      what runs here (Enter does the same)
events      what happened lately
get, describe, logs, top …   as kubectl has them, for example `logs web-husk`
messages    warnings of the kernel, and what init and agents that ended said, over reboots
crashes     what kernels said before they died
reboot      end the pods in good order and start again
poweroff    end the pods in good order and switch off";

/// Verbs of this program that only look.
const LOOKS: &[&str] = &["get", "describe", "logs", "top"];

/// Waits for words. Who has the cable has the board: nothing is asked of him.
pub(super) fn watch(tell: &Sender<Happened>) {
    let tell = tell.clone();
    thread::spawn(move || {
        let stdin = std::io::stdin().lock();
        for line in stdin.split(b'\n').map_while(Result::ok) {
            // A cable that is plugged in sends what is no text.
            let line = String::from_utf8_lossy(&line);
            let words: Vec<&str> = line.split_whitespace().collect();
            match words.join(" ").as_str() {
                "" | "status" => page(),
                "events" => show(&["get", "events", "-A"]),
                _ if words.first().is_some_and(|first| LOOKS.contains(first)) => show(&words),
                "messages" => print(&journal::files()),
                "crashes" => print(&mounts::crashes()),
                "help" => out(HELP),
                "reboot" => drop(tell.send(Happened::Asked(Power::Reboot, "asked for on the console"))),
                "poweroff" => drop(tell.send(Happened::Asked(Power::Off, "asked for on the console"))),
                other => out(format_args!("`{other}` is nothing that can be done here:\n{HELP}")),
            }
        }
    });
}

/// What runs.
fn page() {
    show(&["get", "nodes"]);
    show(&["get", "pods", "-A"]);
}

/// As `kubectl` would print it.
fn show(arguments: &[&str]) {
    child::run(&mut child::husk(arguments));
}

fn print(files: &[PathBuf]) {
    let text: Vec<u8> = files.iter().filter_map(|file| std::fs::read(file).ok()).flatten().collect();
    // Line by line: a serial port is slow, and others have to wait while one is written.
    String::from_utf8_lossy(if text.is_empty() { b"there are none" } else { &text }).lines().for_each(out);
}
