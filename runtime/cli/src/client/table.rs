//! Aligns text in columns like `kubectl`.

use super::failure::Failure;
use super::output::line;

/// Number of spaces between two columns.
const PADDING: usize = 3;
/// Minimum column width, including padding.
const MIN_WIDTH: usize = 6;

/// Writes aligned rows. Columns never shrink, so rows written later line up with earlier ones.
#[derive(Debug, Default)]
pub(crate) struct Columns {
    widths: Vec<usize>,
}

impl Columns {
    /// Formats rows as aligned lines.
    pub(crate) fn lines(&mut self, rows: &[Vec<String>]) -> Vec<String> {
        for row in rows {
            for (column, cell) in row.iter().enumerate() {
                let width = cell.chars().count() + PADDING;
                match self.widths.get_mut(column) {
                    Some(column_width) => *column_width = width.max(*column_width),
                    None => self.widths.push(width.max(MIN_WIDTH)),
                }
            }
        }
        rows.iter().map(|row| self.line(row)).collect()
    }

    fn line(&self, row: &[String]) -> String {
        let mut line = String::new();
        for (column, cell) in row.iter().enumerate() {
            line.push_str(cell);
            if column + 1 < row.len() {
                let width = self.widths.get(column).copied().unwrap_or_default();
                line.extend(std::iter::repeat_n(' ', width.saturating_sub(cell.chars().count())));
            }
        }
        line
    }

    /// Writes rows to standard output.
    pub(crate) fn write(&mut self, rows: &[Vec<String>]) -> Result<(), Failure> {
        self.lines(rows).iter().try_for_each(line)
    }
}

/// Converts text to a table cell: its first line, with control characters replaced.
pub(crate) fn cell(text: &str) -> String {
    let (first, is_cut) = match text.find(['\n', '\r', '\x0c']) {
        Some(end) => (&text[..end], true),
        None => (text, false),
    };
    // Replace control characters, which a terminal would interpret.
    let mut cell: String = first.chars().map(|c| if c.is_control() && c != '\t' { '�' } else { c }).collect();
    if is_cut {
        cell.push_str("...");
    }
    cell
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(cells: &[&str]) -> Vec<String> {
        cells.iter().map(|cell| (*cell).to_owned()).collect()
    }

    #[test]
    fn columns_stay_aligned_across_writes() {
        let mut columns = Columns::default();
        let lines = columns.lines(&[row(&["NAME", "READY", "AGE"]), row(&["a", "1/1", "5s"])]);
        assert_eq!(lines, ["NAME   READY   AGE", "a      1/1     5s"]);
        assert_eq!(columns.lines(&[row(&["bé", "", "6s"])]), ["bé             6s"]);
        assert_eq!(columns.lines(&[row(&["x"])]), ["x"]);
    }

    #[test]
    fn cell_is_truncated_to_one_line() {
        assert_eq!(cell("one\ntwo"), "one...");
        assert_eq!(cell("\x1b[2Jx"), "�[2Jx");
    }
}
