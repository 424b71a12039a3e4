//! The screen and the keyboard of an emulated PC. Text is read from the pixels, with the font of the kit's kernel.

use std::collections::HashMap;
use std::path::Path;
use std::sync::LazyLock;
use std::time::Duration;
use std::{fs, thread};

use serde_json::json;

use super::Pc;
use crate::boards::board::until;
use crate::boards::kind::BOARD_SPEC;
use crate::boards::uefi::program;

/// Size of a character in pixels.
const WIDTH: usize = 8;
const HEIGHT: usize = 16;
/// The start of character 1 in code page 437, by which the font is found.
const SMILEY: [u8; 12] = [0, 0, 0x7e, 0x81, 0xa5, 0x81, 0x81, 0xbd, 0x99, 0x81, 0x81, 0x7e];
/// QEMU's names of the keys other than letters, and their characters without and with Shift on a US keyboard.
const KEYS: &str =
    "1 2 3 4 5 6 7 8 9 0 minus equal bracket_left bracket_right semicolon apostrophe comma dot slash spc ret";
const PLAIN: &str = "1234567890-=[];',./ \n";
const SHIFTED: &str = "!@#$%^&*()_+{}:\"<>?";
/// Delay after a key. The emulated keyboard buffers only eight.
const KEY_INTERVAL: Duration = Duration::from_millis(200);
/// Interval between screenshots, which take CPU time from the emulator.
const SCREEN_INTERVAL: Duration = Duration::from_secs(1);

/// The rows of a character, without the last two, in which the cursor blinks.
type Glyph = [u8; HEIGHT - 2];

static FONT: LazyLock<HashMap<Glyph, char>> = LazyLock::new(|| {
    let kernel = decompress(&fs::read(BOARD_SPEC.kit.join("kernel")).expect("the kernel"));
    let smiley = (0..kernel.len()).step_by(4).find(|offset| kernel[*offset..].starts_with(&SMILEY));
    let font = &kernel[smiley.expect("the font") - HEIGHT..];

    (' '..='~').map(|letter| (*font[letter as usize * HEIGHT..].first_chunk().expect("a glyph"), letter)).collect()
});

/// Returns the payload of a bzImage, which the header of the x86 boot protocol locates.
fn decompress(image: &[u8]) -> Vec<u8> {
    let field = |offset: usize| u32::from_le_bytes(*image[offset..].first_chunk().expect("a header")) as usize;
    let start = (usize::from(image[0x1f1]) + 1) * 512 + field(0x248);

    // The last four bytes are the uncompressed size.
    let file = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&file, &image[start..][..field(0x24c) - 4]).expect("written");

    let output = program("zstd").arg("-dc").arg(file.path()).output().expect("zstd starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

/// Returns the text in a PPM file of QEMU.
fn recognize(picture: &[u8]) -> String {
    let parts: Vec<_> = picture.splitn(5, u8::is_ascii_whitespace).collect();
    let width: usize = String::from_utf8_lossy(parts[1]).parse().expect("a width");
    let (pixels, _) = parts[4].as_chunks::<3>();

    let letter = |cell: &[[u8; 3]]| {
        // No ASCII character covers its upper right corner.
        let background = cell[WIDTH - 1];
        let glyph: Glyph = std::array::from_fn(|row| {
            cell[row * width..][..WIDTH].iter().fold(0, |bits, pixel| (bits << 1) | u8::from(*pixel != background))
        });
        FONT.get(&glyph).copied().unwrap_or('?')
    };

    let lines = pixels.chunks_exact(width * HEIGHT).map(|line| {
        let text: String = (0..width / WIDTH).map(|column| letter(&line[column * WIDTH..])).collect();
        text.trim_end().to_owned() + "\n"
    });
    lines.collect()
}

impl Pc {
    /// Returns the text on the screen. A character that is not ASCII is a `?`.
    pub(crate) fn screen(&self) -> String {
        let path = self.workstation.path("screen.ppm");
        self.dump_screen(&path, "ppm");
        recognize(&fs::read(path).expect("a picture"))
    }

    /// Waits until the screen shows the text, and returns the whole screen.
    pub(crate) fn wait_for_screen(&self, wanted: &str) -> String {
        until(wanted, || {
            thread::sleep(SCREEN_INTERVAL);
            Some(self.screen()).filter(|screen| screen.contains(wanted))
        })
    }

    /// Saves the screen as a PNG file.
    pub(crate) fn screenshot(&self, path: &Path) {
        self.dump_screen(path, "png");
    }

    fn dump_screen(&self, path: &Path, format: &str) {
        let request = json!({"execute": "screendump", "arguments": {"filename": path, "format": format}});
        assert!(self.monitor().execute(&request).is_object(), "cannot save the screen as {}", path.display());
    }

    /// Types a line on the keyboard.
    pub(crate) fn type_keys(&self, line: &str) {
        let mut monitor = self.monitor();
        for letter in line.chars().chain(['\n']) {
            let named = PLAIN.find(letter).or(SHIFTED.find(letter)).and_then(|index| KEYS.split(' ').nth(index));
            let key = named.map_or_else(|| letter.to_ascii_lowercase().to_string(), String::from);
            let shift = if letter.is_ascii_uppercase() || SHIFTED.contains(letter) { "shift-" } else { "" };

            // A key that is held for only 1 ms does not repeat.
            assert_eq!(monitor.execute_hmp(&format!("sendkey {shift}{key} 1")), "");
            thread::sleep(KEY_INTERVAL);
        }
    }
}
