//! Writes the file `out` to the first preopened directory, which was the first volume in release 1.

#![forbid(unsafe_code)]

use wasip2::filesystem::preopens::get_directories;
use wasip2::filesystem::types::{DescriptorFlags, OpenFlags, PathFlags};

fn main() {
    let (dir, name) = get_directories().remove(0);
    let file = dir.open_at(PathFlags::empty(), "out", OpenFlags::CREATE, DescriptorFlags::WRITE).expect("created");
    file.write(b"new", 0).expect("written");
    println!("wrote to {name}");
}
