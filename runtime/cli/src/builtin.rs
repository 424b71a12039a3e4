//! The images embedded in this binary. `build.rs` compiles them and generates the table.

use husk_images::BuiltinImage;

/// The embedded images, sorted by name.
pub(crate) static IMAGES: &[BuiltinImage] = &include!(concat!(env!("OUT_DIR"), "/builtin_images.rs"));
