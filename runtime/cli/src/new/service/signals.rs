//! Receives the stop signal through the interface in `signals.wit`, because WASI has no signals.

/// Consumes the pending signals, and returns whether SIGINT, SIGQUIT or SIGTERM was among them.
#[cfg(target_os = "wasi")]
pub fn stop_requested() -> bool {
    // Positions in the enum `signal`.
    const INT: u8 = 1;
    const QUIT: u8 = 2;
    const TERM: u8 = 5;

    #[link(wasm_import_module = "husk:lifecycle/signals@0.1.0")]
    unsafe extern "C" {
        /// Writes an `option<signal>`: 0, or 1 and the signal.
        safe fn next(result: &mut [u8; 2]);
    }

    loop {
        let mut result = [0; 2];
        next(&mut result);
        match result {
            [0, _] => return false,
            [_, INT | QUIT | TERM] => return true,
            _ => {}
        }
    }
}

/// Returns `false`, so that `cargo test` and `cargo run` work outside Husk.
#[cfg(not(target_os = "wasi"))]
pub fn stop_requested() -> bool {
    false
}
