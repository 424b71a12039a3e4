//! The names of guests' functions, as backtraces and profiles show them.

#[cfg(feature = "compile")]
pub(crate) mod section;

use std::fmt::{self, Write as _};

/// Maximum length of a displayed name or path, in bytes.
const MAX_LENGTH: usize = 512;
const ELLIPSIS: &str = "...";

/// Returns a name or a path as one line of limited length, with control characters escaped.
pub fn printable(text: &str) -> String {
    let mut line = Line::default();
    let _ = line.write_str(text);
    line.text
}

/// Like [`printable`], but demangles a Rust symbol. The compiler has already demangled those of C++.
pub fn demangle_rust(symbol: &str) -> String {
    let Ok(demangled) = rustc_demangle::try_demangle(symbol) else { return printable(symbol) };

    // The alternate format omits the hashes.
    let mut line = Line::default();
    let _ = write!(line, "{demangled:#}");
    line.text
}

/// Like [`printable`], but demangles a Rust or C++ symbol.
///
/// A crafted C++ symbol of 50 bytes takes hours to parse, so an agent calls this only in its compiler process.
#[cfg(feature = "compile")]
pub fn demangle(symbol: &str) -> String {
    let Some(parsed) = is_cpp(symbol).then(|| cpp_demangle::Symbol::new(symbol).ok()).flatten() else {
        return demangle_rust(symbol);
    };

    let mut line = Line::default();
    let result = parsed.structured_demangle(&mut line, &cpp_demangle::DemangleOptions::new());
    if result.is_ok() || line.is_full { line.text } else { printable(symbol) }
}

/// Returns whether a name may be a C++ symbol. The parser also accepts types, and would turn the name `f` into `float`.
#[cfg(feature = "compile")]
fn is_cpp(symbol: &str) -> bool {
    symbol.starts_with("_Z") && rustc_demangle::try_demangle(symbol).is_err()
}

/// A writer that fails when it is full. That stops a demangler, whose output can be exponential in its input.
#[derive(Default)]
struct Line {
    text: String,
    is_full: bool,
}

impl fmt::Write for Line {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        if self.is_full {
            return Err(fmt::Error);
        }

        for character in text.chars() {
            let before = self.text.len();
            // These are the line separators and the bidirectional overrides.
            match character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}') {
                true => self.text.extend(character.escape_default()),
                false => self.text.push(character),
            }

            if self.text.len() > MAX_LENGTH {
                self.text.truncate(self.text.floor_char_boundary(before.min(MAX_LENGTH - ELLIPSIS.len())));
                self.text.push_str(ELLIPSIS);
                self.is_full = true;
                return Err(fmt::Error);
            }
        }
        Ok(())
    }
}
