//! Tests of the crate through the native mocks, as a guest's unit tests use it.

use std::time::Duration;

use husk_guest::signals::native::{raise, reported_readiness};
use husk_guest::{Signal, health, signals};

#[test]
fn signals_arrive_in_due_order() {
    raise(Signal::Usr1, Duration::from_millis(2));
    raise(Signal::Hup, Duration::ZERO);
    assert_eq!(signals::next(), Some(Signal::Hup));
    assert_eq!(signals::wait(None), Some(Signal::Usr1));
    assert_eq!(signals::next(), None);
}

#[test]
fn wait_times_out_without_signal() {
    assert_eq!(signals::wait(Some(Duration::from_millis(1))), None);
}

#[test]
fn only_stop_signal_ends_the_loop() {
    let mut rounds = 0;
    let stopped_by = husk_guest::run_until_stopped(Duration::from_secs(3600), || {
        rounds += 1;
        raise(Signal::Usr1, Duration::ZERO);
        raise(Signal::Term, Duration::ZERO);
    });
    assert_eq!((rounds, stopped_by), (1, Signal::Term));
    assert_eq!(signals::stop_requested(), Some(Signal::Term), "the stop signal is remembered");
}

#[test]
fn readiness_is_reported() {
    assert_eq!(reported_readiness(), None);
    health::ready(false);
    assert_eq!(reported_readiness(), Some(false));
}

#[test]
fn names_and_numbers_match_linux() {
    for (name, number) in [("HUP", 1), ("SIGINT", 2), ("quit", 3), ("USR1", 10), ("sigusr2", 12), ("TERM", 15)] {
        assert_eq!(Signal::from_name(name).map(Signal::number), Some(number), "{name}");
        assert_eq!(
            Signal::from_number(number).and_then(|signal| Signal::from_name(signal.name())),
            Signal::from_name(name)
        );
    }
    assert_eq!(Signal::Term.exit_code(), 143);
    assert_eq!(Signal::from_name("NOSUCH"), None);
    assert_eq!(Signal::from_number(0), None);
}
