//! Terminal colours, used only where they are supported and not disabled.

use std::io::IsTerminal;
use std::sync::LazyLock;

/// Whether to use colours. Both streams must be terminals: if one is redirected, the other usually ends up in a file
/// too.
static COLOURS: LazyLock<bool> = LazyLock::new(|| {
    std::io::stdout().is_terminal()
        && std::io::stderr().is_terminal()
        && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
        && std::env::var_os("TERM").is_none_or(|term| term != "dumb")
});

/// Styles an error.
pub(crate) fn red(text: &str) -> String {
    paint("31;1", text)
}

/// Styles a warning.
pub(crate) fn yellow(text: &str) -> String {
    paint("33;1", text)
}

/// Styles a success.
pub(crate) fn green(text: &str) -> String {
    paint("32;1", text)
}

/// Styles secondary text.
pub(crate) fn faint(text: &str) -> String {
    paint("2", text)
}

/// Styles a name with the palette colour at the given index.
pub(crate) fn named(index: usize, text: &str) -> String {
    const PALETTE: [&str; 6] = ["36", "35", "34", "33", "32", "96"];
    paint(PALETTE[index % PALETTE.len()], text)
}

fn paint(code: &str, text: &str) -> String {
    if *COLOURS { format!("\x1b[{code}m{text}\x1b[0m") } else { text.to_owned() }
}
