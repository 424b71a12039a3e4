//! Tests of what a program finds in a container: its files, its working directory and its commands.

mod commands;
mod mounts;
mod released;
mod root;
mod support;
mod toolbox_files;
mod working_dir;
