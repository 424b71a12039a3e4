//! Remedies for interfaces that a node does not provide.

use husk_compiler::binary::{is_component, names_in};

/// The remedy for an import or an export that only Spin has.
pub(super) const SPIN: &str = "Spin's own interfaces are not supported: build a wasi:http component (in Rust, with spin-sdk 5 or \
                               later, for wasm32-wasip2), and use environment variables, files and sockets in their place";

/// Prefixes of the exports that Spin's triggers call.
const SPIN_TRIGGERS: [&str; 6] =
    ["handle-http-request", "handle-redis-message", "inbound-http#", "inbound-redis#", "fermyon:spin", "spin:"];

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
    (&["fermyon:", "spin:", "spin-", "wasi-outbound-http::", "outbound-", "key-value::"], SPIN),
];

/// Returns the export through which Spin would call a module, unless it is a component that Husk can call too.
///
/// A core module for Spin can have a `_start`, but that only initialises it.
pub(super) fn spin_trigger(binary: &[u8]) -> Option<&str> {
    const MODULE_EXPORTS: u8 = 7;
    const COMPONENT_EXPORTS: u8 = 11;

    let exports = if is_component(binary) { COMPONENT_EXPORTS } else { MODULE_EXPORTS };
    let find = |prefix: &'static str| names_in(binary, exports, prefix).next();
    SPIN_TRIGGERS.into_iter().find_map(find).filter(|_| !is_component(binary) || find("wasi:").is_none())
}

/// Returns the remedy for an unknown import, which is an interface, or a module and a field.
pub(super) fn remedy(import: &str) -> &'static str {
    let known = REMEDIES.iter().find(|(prefixes, _)| prefixes.iter().any(|prefix| import.starts_with(prefix)));
    match known {
        Some((_, remedy)) => remedy,
        None if import.starts_with("wasi:") && import.contains(".0-rc-") => {
            "release candidates of WASI are not supported: build it with a current toolchain or Spin SDK"
        }
        None if import.starts_with("wasi:") && import.contains('/') && import.contains("::") => {
            "unlike Spin, Husk does not convert a core module to a component: build it for wasm32-wasip2"
        }
        None => "build it without this import",
    }
}
