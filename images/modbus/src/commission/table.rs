//! The output of `modbus read`.

use std::fmt::Write as _;

use crate::bus::plan::Span;
use crate::map::spelling::{ORDERS, TYPES};
use crate::map::{Kind, Register};
use crate::value;
use crate::yaml::main_name;

/// Returns the raw words, and the value at their start for every type and order.
pub(super) fn render(span: Span, words: &[u16]) -> String {
    if span.table.holds_bits() {
        return format!("{span}: {}\n", Vec::from_iter(words.iter().map(|&word| (word != 0).to_string())).join(" "));
    }

    let mut rows = vec![vec!["type".to_owned()]];
    rows[0].extend(ORDERS.iter().map(|(names, _)| main_name(names).to_owned()));
    for &(names, layout) in TYPES.iter().filter(|(_, (kind, _))| kind.is_number()) {
        let Some(words) = words.get(..layout.1.into()) else { continue };

        let cells = ORDERS.iter().map(|&(_, orders)| cell(&Register::plain(layout, orders), words));
        rows.push(std::iter::once(main_name(names).to_owned()).chain(cells).collect());
    }

    let mut text = format!("{span}: {}\n", Vec::from_iter(words.iter().map(|word| format!("{word:04x}"))).join(" "));
    for row in &rows {
        let mut line = String::new();
        for (column, cell) in row.iter().enumerate() {
            let width = rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
            let _ = write!(line, "{cell:width$}  ");
        }
        let _ = writeln!(text, "{}", line.trim_end());
    }

    if words[0] != 0 && words.iter().flat_map(|word| word.to_be_bytes()).all(|byte| matches!(byte, 0 | b' '..=b'~')) {
        let _ = writeln!(text, "string   {}", cell(&Register::plain((Kind::Text, 0), ORDERS[0].1), words));
    }
    text
}

fn cell(register: &Register, words: &[u16]) -> String {
    value::decode(register, words).map_or_else(|_| "-".to_owned(), |value| value.to_string())
}
