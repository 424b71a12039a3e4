//! Links with one-byte memory pages and a small stack. With the default 64 KiB page, one guest would use half of a
//! board's memory.

fn main() {
    if std::env::var("CARGO_CFG_TARGET_FAMILY").is_ok_and(|family| family == "wasm") {
        println!("cargo::rustc-link-arg=--page-size=1");
        println!("cargo::rustc-link-arg=-zstack-size=768");
    }
}
