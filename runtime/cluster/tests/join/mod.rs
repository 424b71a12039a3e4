//! Tests of joining and of certificates against a real control plane.

mod node;
mod recovery;
mod requests;
