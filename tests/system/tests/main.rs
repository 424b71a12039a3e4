//! End-to-end tests that `cargo xtask` has to prepare, so plain `cargo test` does not run them.
//!
//! | Module | Needs |
//! |---|---|
//! | `boards`, `mcu` | An image or firmware, which `cargo xtask boards test BOARD` builds |
//! | `browser` | Chromium, Node.js and Playwright, which `cargo xtask test browser` installs |
//! | `clients` | Helm and k9s, which Debian does not package |
//! | `install` | The time to compile the product with `cargo install` and `cargo xtask dist` |
//! | `languages` | The guests that `cargo xtask languages` builds |
//! | `wasmtime` | The wasmtime CLI, which `cargo xtask test wasmtime` compiles unless it is on the `PATH` |

mod boards;
mod browser;
mod clients;
mod install;
mod languages;
mod mcu;
mod wasmtime;
