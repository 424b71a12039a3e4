//! Sets the layout of the module's memory. The linker's defaults need more than 1 MiB.

fn main() {
    println!("cargo::rustc-link-arg=--page-size=1");
    // This stack holds buffers and other large variables. Its overflow traps with "out of bounds memory access".
    println!("cargo::rustc-link-arg=-zstack-size=4096");
}
