//! Tests of a pod's status as a function of the runtime state, following the tables in the Kubernetes documentation.

mod conditions;
mod phase;
mod states;
mod termination_message;
mod world;
