//! Memory by the byte and a small stack: with the usual page of 64 KiB one guest would take half of a board.

fn main() {
    if std::env::var("CARGO_CFG_TARGET_FAMILY").is_ok_and(|family| family == "wasm") {
        println!("cargo::rustc-link-arg=--page-size=1");
        println!("cargo::rustc-link-arg=-zstack-size=768");
    }
}
