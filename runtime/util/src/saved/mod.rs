//! Tolerant reading of the files that people save with editors and shells, or paste from terminals and web pages.

pub mod pem;
mod rtf;
pub mod text;
