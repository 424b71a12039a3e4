//! Tests of what a program finds in a container: its files, its working directory and its commands.

mod commands;
mod mounts;
mod root;
mod support;
mod working_dir;
