//! Waiting for a serial port or a CAN bus together with sockets.

use std::fs::File;
use std::io;

/// Opens the poll file of a claimed peripheral. Only wasi-libc for WASI 0.2 waits for a file in `poll`.
pub(super) fn open_file(domain: &str, name: &str) -> io::Result<File> {
    if cfg!(all(target_os = "wasi", target_env = "p2")) {
        File::open(format!("/dev/{domain}.husk.dev/{name}"))
    } else {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// A pollable for `wasi:io/poll`. It borrows its peripheral, because closing that first would trap.
#[cfg(all(target_os = "wasi", target_env = "p2"))]
#[derive(Debug)]
pub struct Subscription<'a>(wasip2::io::poll::Pollable, std::marker::PhantomData<&'a ()>);

#[cfg(all(target_os = "wasi", target_env = "p2"))]
mod subscription {
    use wasip2::io::poll::Pollable;

    use super::Subscription;

    impl Subscription<'_> {
        pub(crate) fn new(pollable: Pollable) -> Self {
            Self(pollable, std::marker::PhantomData)
        }
    }

    impl std::ops::Deref for Subscription<'_> {
        type Target = Pollable;

        fn deref(&self) -> &Pollable {
            &self.0
        }
    }

    // This makes the borrow last until the pollable is dropped, and not only until its last use.
    impl Drop for Subscription<'_> {
        fn drop(&mut self) {}
    }
}
