//! Sets the layout of the module's memory. The linker's defaults need more than 1 MiB.

fn main() {
    println!("cargo::rustc-link-arg=--page-size=1");
    // This stack holds buffers and other large variables. `sort` alone takes 4 KiB of it.
    println!("cargo::rustc-link-arg=-zstack-size=8192");
}
