//! Parsing of sizes and counts in settings.

/// Parses an amount such as `0.5`, `10k`, `64Mi` or `1,5 GiB`. `MB` is rejected, because programs disagree on its value.
pub fn parse(text: &str) -> Option<f64> {
    let text = text.trim();
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let factor = match unit.to_ascii_lowercase().as_str() {
        _ if matches!(unit, "" | "B") => 1,
        "k" => 1000,
        "m" if unit == "M" => 1_000_000,
        "g" => 1_000_000_000,
        "ki" | "kib" => 1 << 10,
        "mi" | "mib" => 1 << 20,
        "gi" | "gib" => 1 << 30,
        _ => return None,
    };
    Some(decimal(number.trim_end())? * f64::from(factor)).filter(|amount| *amount >= 0.0)
}

/// Like [`parse`], for an integer. A fraction needs a unit, and is then rounded.
pub fn parse_whole(text: &str) -> Option<u64> {
    parse(text).filter(|_| text.contains(char::is_alphabetic) || !text.contains(['.', ','])).map(|n| (n + 0.5) as u64)
}

/// Parses a number with a decimal point, or with a comma that cannot separate thousands.
pub(crate) fn decimal(text: &str) -> Option<f64> {
    match text.split_once(',') {
        Some((whole, fraction)) if whole == "0" || fraction.len() != 3 => [whole, ".", fraction].concat().parse().ok(),
        _ => text.parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unambiguous_sizes_are_accepted() {
        for (text, bytes) in [("20", 20), ("10K", 10_000), ("64 MiB", 64 << 20), ("0,5Ki", 512), ("512B", 512)] {
            assert_eq!(parse_whole(text), Some(bytes), "{text}");
        }
        for text in ["", "64MB", "64m", "1,000k", "1.000", "-1", "inf"] {
            assert_eq!(parse_whole(text), None, "{text}");
        }
    }
}
