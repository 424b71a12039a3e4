//! Tests of what a program finds in a container: its files, its working directory and its commands.

mod commands;
mod deferred_dir;
mod differential;
mod dot_locks;
mod listing_and_sync;
mod mounts;
mod own_commands;
mod permissions;
mod preopens;
mod released;
mod root;
mod shared_root;
mod sqlite;
mod support;
mod toolbox_files;
mod working_dir;
