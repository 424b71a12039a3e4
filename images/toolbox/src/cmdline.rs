//! Parsing of applet arguments: `-abc`, `-n 5`, `-n5`, `--` and long options.

/// Takes the place of the letter for a long flag that has no short form.
pub(crate) const FLAG: char = '-';
/// Takes the place of the letter for a long option that has a value and no short form.
pub(crate) const VALUE: char = '=';
/// Takes the place of the letter for a long option whose value, if any, follows `=`.
pub(crate) const OPTIONAL: char = '?';

/// A parsed command line.
pub(crate) struct Parsed<'a> {
    /// The options in their order, each with its letter or, if it has none, its long name. An operand has an empty name.
    pub(crate) items: Vec<(String, Option<&'a str>)>,
    /// The arguments that are not options.
    pub(crate) operands: Vec<&'a str>,
}

impl<'a> Parsed<'a> {
    /// Returns whether the flag was given, by its letter or its long name.
    pub(crate) fn has(&self, flag: &str) -> bool {
        self.count(flag) > 0
    }

    /// Returns whether any of the letters was given.
    pub(crate) fn has_any(&self, letters: &str) -> bool {
        self.last_of(letters).is_some()
    }

    /// Returns the letter that was given last, for flags that override each other.
    pub(crate) fn last_of(&self, letters: &str) -> Option<char> {
        let (name, _) = self.items.iter().rfind(|(name, _)| name.len() == 1 && letters.contains(name))?;
        name.chars().next()
    }

    /// Returns the number of occurrences of a flag.
    pub(crate) fn count(&self, flag: &str) -> usize {
        self.items.iter().filter(|(name, _)| name == flag).count()
    }

    /// Returns the value of the last occurrence of an option.
    pub(crate) fn value(&self, option: &str) -> Option<&'a str> {
        self.values(option).last()
    }

    /// Returns the values of all occurrences of an option.
    pub(crate) fn values(&self, option: &str) -> impl Iterator<Item = &'a str> {
        self.items.iter().filter(move |(name, _)| name == option).filter_map(|(_, value)| *value)
    }

    /// Returns the value of an option as a count, which saturates at the largest `usize`.
    pub(crate) fn number(&self, option: &str) -> Result<Option<usize>, String> {
        self.value(option).map(|text| Ok(usize::try_from(size(text)?).unwrap_or(usize::MAX))).transpose()
    }

    /// Returns the operands, or `-` for standard input if there are none.
    pub(crate) fn inputs(&self) -> &[&'a str] {
        if self.operands.is_empty() { &["-"] } else { &self.operands }
    }

    /// Returns the operands, or an error if there are none.
    pub(crate) fn required(&self) -> Result<&[&'a str], String> {
        if self.operands.is_empty() { Err("missing operand".to_owned()) } else { Ok(&self.operands) }
    }

    /// Fails if there are more than `max` operands.
    pub(crate) fn at_most(self, max: usize) -> Result<Self, String> {
        match self.operands.get(max) {
            Some(extra) => Err(format!("extra operand '{extra}'")),
            None => Ok(self),
        }
    }

    fn push_operand(&mut self, operand: &'a str) {
        self.items.push((String::new(), Some(operand)));
        self.operands.push(operand);
    }
}

/// Parses `args`, which excludes the applet's name.
///
/// `options` is in `getopt` format: a letter for a flag, a letter and a colon for an option with a value (`"qO:"`), or a
/// letter and two colons for an optional, attached value. With a leading `+`, the first operand ends the options. `long`
/// maps each long option to its letter, or to [`FLAG`], [`VALUE`] or [`OPTIONAL`].
pub(crate) fn parse<'a>(args: &'a [String], options: &str, long: &[(&str, char)]) -> Result<Parsed<'a>, String> {
    let colons = |letter: char| match letter {
        VALUE => 1,
        OPTIONAL => 2,
        _ => options.split_once(letter).map_or(0, |(_, rest)| rest.bytes().take_while(|byte| *byte == b':').count()),
    };
    let mut parsed = Parsed { items: Vec::new(), operands: Vec::new() };
    let mut rest = args.iter().map(String::as_str);
    let mut accepts_options = true;
    while let Some(arg) = rest.next() {
        if !accepts_options || arg.len() < 2 || !arg.starts_with('-') {
            parsed.push_operand(arg);
            accepts_options &= !options.starts_with('+');
        } else if arg == "--" {
            accepts_options = false;
        } else if let Some(name) = arg.strip_prefix("--") {
            let (name, value) = name.split_once('=').map_or((name, None), |(name, value)| (name, Some(value)));
            let known = long.iter().find(|(known, _)| *known == name);
            let &(_, letter) = known.ok_or_else(|| format!("unrecognized option: {arg}"))?;
            let value = match (colons(letter), value) {
                (0, Some(_)) => return Err(format!("option takes no argument: --{name}")),
                (1, None) => Some(rest.next().ok_or_else(|| format!("option requires an argument: {arg}"))?),
                _ => value,
            };
            let has_letter = !matches!(letter, FLAG | VALUE | OPTIONAL);
            parsed.items.push((if has_letter { letter.to_string() } else { name.to_owned() }, value));
        } else {
            for (at, letter) in arg.char_indices().skip(1) {
                if matches!(letter, ':' | '+') || !options.contains(letter) {
                    return Err(format!("unrecognized option: -{letter}"));
                }
                let value = match (colons(letter), &arg[at + letter.len_utf8()..]) {
                    (0, _) | (2, "") => None,
                    (_, "") => Some(rest.next().ok_or_else(|| format!("option requires an argument: -{letter}"))?),
                    (_, attached) => Some(attached),
                };
                parsed.items.push((letter.to_string(), value));
                if value.is_some() {
                    break;
                }
            }
        }
    }
    Ok(parsed)
}

/// Parses a count with an optional unit, such as `512`, `4k`, `1MB` or `2GiB`.
pub(crate) fn size(text: &str) -> Result<u64, String> {
    let (digits, unit) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    let factor = match unit {
        "" | "c" => Some(1),
        "w" => Some(2),
        "b" => Some(512),
        "k" | "K" | "KiB" => Some(1 << 10),
        "m" | "M" | "MiB" => Some(1 << 20),
        "g" | "G" | "GiB" => Some(1 << 30),
        "kB" | "KB" => Some(1_000),
        "MB" => Some(1_000_000),
        "GB" => Some(1_000_000_000),
        _ => None,
    };
    let size = digits.parse::<u64>().ok().zip(factor).and_then(|(count, factor)| count.checked_mul(factor));
    size.ok_or_else(|| format!("invalid number '{text}'"))
}
