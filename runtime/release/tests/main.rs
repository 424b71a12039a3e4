//! Plays releases through the judge and the state machine, in virtual time.

mod cases;
mod model;
mod site;
