//! Recognizes the native code of release 1, whose guests keep that release's conventions when they are compiled again.

use std::io::{self, Read};

use husk_compiler::working_dir::{PATCHED, UNPATCHED, USES_PWD};

/// Number of bytes that are searched at a time.
const CHUNK: usize = 64 << 10;
/// Number of bytes that consecutive chunks share, which is more than the length of a marker.
const OVERLAP: usize = 64;

/// Returns whether native code of any engine lacks the export with which later releases mark every module.
///
/// Another engine's code cannot be loaded, but it contains the names of its exports as plain text.
pub fn is_release_1_code(mut code: impl Read) -> io::Result<bool> {
    let mut window = Vec::with_capacity(OVERLAP + CHUNK);
    while code.by_ref().take(CHUNK as u64).read_to_end(&mut window)? > 0 {
        let mut markers = [PATCHED, USES_PWD, UNPATCHED].into_iter();
        if markers.any(|marker| memchr::memmem::find(&window, marker.as_bytes()).is_some()) {
            return Ok(false);
        }
        window.drain(..window.len().saturating_sub(OVERLAP));
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marker_is_found_at_any_offset() {
        assert_eq!(is_release_1_code(&vec![0; 3 * CHUNK][..]).ok(), Some(true));

        for offset in [0, CHUNK - PATCHED.len(), CHUNK - 1, CHUNK, 2 * CHUNK - 5] {
            let code = [&vec![0; offset], PATCHED.as_bytes()].concat();
            assert_eq!(is_release_1_code(&code[..]).ok(), Some(false), "{offset}");
        }
    }
}
