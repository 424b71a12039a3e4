//! Waits for a stop signal, then exits with code 0.

#![forbid(unsafe_code)]

fn main() {
    while !husk_guest::signals::wait(None).is_some_and(husk_guest::Signal::is_stop) {}
}
