//! Passes the type of the import in `src/signals.rs` to the linker.

fn main() {
    println!("cargo::rerun-if-changed=signals.wit");

    if std::env::var("TARGET").is_ok_and(|target| target == "wasm32-wasip2") {
        println!("cargo::rustc-link-arg=--component-type=signals.wit");
    }
}
