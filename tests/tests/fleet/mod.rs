//! End-to-end tests of a fleet: `husk join`, `husk agent`, `husk relay` and `kubectl` with a real control plane.
//!
//! Each test runs in its own network namespace, and creates another for each device and each router.

mod administration;
mod distributions;
mod fifty;
mod guest_events;
mod hand_over;
mod harness;
mod kubectl;
mod monitoring;
mod outage;
mod plant;
mod recovery;
mod settings;
mod streams;
mod trials;
mod tutorial;
