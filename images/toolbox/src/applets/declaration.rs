//! The custom section `husk-commands`, which lists the commands one per line. The node reads it to decide which execs
//! the toolbox runs for other images.

use super::APPLETS;

/// The names of the shell, which is not an applet.
const SHELLS: &str = "ash\nbash\ndash\nsh\n";

#[used]
#[unsafe(link_section = "husk-commands")]
static COMMANDS: [u8; write(&mut [])] = {
    let mut bytes = [0; write(&mut [])];
    write(&mut bytes);
    bytes
};

/// Writes as much of the list as fits, and returns its full length.
const fn write(bytes: &mut [u8]) -> usize {
    let (mut length, mut applet) = (append(bytes, 0, SHELLS), 0);
    while applet < APPLETS.len() {
        length = append(bytes, length, APPLETS[applet].0);
        length = append(bytes, length, "\n");
        applet += 1;
    }
    length
}

const fn append(bytes: &mut [u8], at: usize, text: &str) -> usize {
    if at + text.len() <= bytes.len() {
        bytes.split_at_mut(at).1.split_at_mut(text.len()).0.copy_from_slice(text.as_bytes());
    }
    at + text.len()
}
