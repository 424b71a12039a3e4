//! Access to the files that the released version created.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use flate2::read::GzDecoder;

use crate::husk::root;

/// Returns the path of a fixture.
pub fn path(name: &str) -> PathBuf {
    root().join("tests/fixtures/v1").join(name)
}

/// Unpacks `{name}.tar.gz` into `directory`. The files belong to the current user.
pub fn unpack(name: &str, directory: &Path) {
    let file = File::open(path(&format!("{name}.tar.gz"))).expect("the fixture exists");
    tar::Archive::new(GzDecoder::new(file)).unpack(directory).expect("the fixture unpacks");
}

/// A request of the released `husk` and the response of the released firmware, as bytes on the serial line.
pub struct Exchange {
    /// The frame that `husk` sent.
    pub request: Vec<u8>,
    /// The frame that the firmware returned.
    pub response: Vec<u8>,
}

/// Reads a `.frames` file of the `mcu` fixture.
pub fn exchanges(file: &Path) -> Vec<Exchange> {
    let decode = |hex: &str| {
        (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hexadecimal")).collect()
    };
    let text = fs::read_to_string(file).expect("the recording exists");
    assert!(!text.is_empty(), "{} is empty", file.display());
    let pairs = text.lines().map(|line| line.split_once(' ').expect("each line has two frames"));
    pairs.map(|(request, response)| Exchange { request: decode(request), response: decode(response) }).collect()
}
