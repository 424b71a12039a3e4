//! Remedies for imports that a node does not provide.

/// Prefixes of imports that come from a known toolchain or host, with the remedy.
const REMEDIES: &[(&[&str], &str)] = &[
    (
        &["wasi::thread-spawn", "wasi::thread_spawn"],
        "threads are not supported: build it for wasm32-wasip2 or wasm32-wasip1, without -pthread",
    ),
    (&["wasi_unstable::"], "WASI preview 0 is obsolete: build it with a current toolchain"),
    (&["wasix_"], "WASIX is not supported: build it for wasm32-wasip2"),
    (&["wasi_snapshot_preview1::sock_"], "WasmEdge's sockets are not supported: build it for wasm32-wasip2"),
    (&["gojs::", "go::"], "it needs a JavaScript host: build it with GOOS=wasip1"),
    (
        &["wbg::", "__wbindgen", "./", "env::emscripten_", "env::_emscripten_", "env::invoke_"],
        "it needs a JavaScript host: build it for wasm32-wasip2 or wasm32-wasip1",
    ),
    (&["wasi:config/"], "build it against wasi:config/store@0.2.0-rc.1"),
    (&["wasi:logging/"], "build it against wasi:logging/logging@0.1.0-draft"),
    (&["fermyon:", "spin:"], "Spin's own interfaces are not supported: use files, sockets or wasi:http"),
];

/// Returns the remedy for an unknown import, which is an interface, or a module and a field.
pub(super) fn remedy(import: &str) -> &'static str {
    let known = REMEDIES.iter().find(|(prefixes, _)| prefixes.iter().any(|prefix| import.starts_with(prefix)));
    match known {
        Some((_, remedy)) => remedy,
        None if import.starts_with("wasi:") && import.contains("@0.3.0-") => {
            "release candidates of WASI 0.3 are not supported: build it with a current toolchain, or for WASI 0.2"
        }
        None if import.starts_with("wasi:") && import.contains("@0.3.") && !cfg!(feature = "wasi-p3") => {
            "it needs WASI 0.3: build it for WASI 0.2"
        }
        None => "build it without this import",
    }
}
