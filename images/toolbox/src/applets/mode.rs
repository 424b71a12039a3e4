//! File modes as text: the operand of `chmod`, and the first column of `ls -l`.

pub(super) const SET_USER_ID: u32 = 0o4000;
pub(super) const SET_GROUP_ID: u32 = 0o2000;
pub(super) const STICKY: u32 = 0o1000;
/// All bits of a mode.
pub(super) const ALL: u32 = 0o7777;

/// An octal or a symbolic mode.
pub(super) struct Change(Vec<Action>);

/// One operator of a symbolic mode, with its operands.
struct Action {
    /// The bits of the named classes of users, or `None` if the umask selects them.
    classes: Option<u32>,
    operator: char,
    bits: Bits,
}

enum Bits {
    /// The bits `fixed`, and with `X` also the execute bits of a directory or an executable file.
    Listed { fixed: u32, has_x: bool },
    /// The current permissions of the class at this bit position.
    Copied(u32),
}

impl Change {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let actions = match text.starts_with(|first: char| first.is_ascii_digit()) {
            true => u32::from_str_radix(text, 8).ok().filter(|mode| *mode <= ALL).map(|fixed| {
                vec![Action { classes: Some(ALL), operator: '=', bits: Bits::Listed { fixed, has_x: false } }]
            }),
            false => text.split(',').try_fold(Vec::new(), parse_clause),
        };
        actions.map(Self).ok_or_else(|| format!("invalid mode '{text}'"))
    }

    /// Returns the mode that results from `mode`.
    pub(super) fn apply(&self, mut mode: u32, is_directory: bool, umask: u32) -> u32 {
        for Action { classes, operator, bits } in &self.0 {
            let is_executable = is_directory || mode & 0o111 != 0;
            let bits = match *bits {
                Bits::Listed { fixed, has_x } => fixed | if has_x && is_executable { 0o111 } else { 0 },
                Bits::Copied(position) => (mode >> position & 7) * 0o111,
            };
            let bits = bits & classes.unwrap_or(!umask);

            mode = match operator {
                '+' => mode | bits,
                '-' => mode & !bits,
                _ => mode & !classes.unwrap_or(ALL) | bits,
            };
        }
        mode
    }
}

/// Adds the actions of a clause such as `ug+r-w`.
fn parse_clause(mut actions: Vec<Action>, clause: &str) -> Option<Vec<Action>> {
    const OPERATORS: [char; 3] = ['+', '-', '='];
    let (names, rest) = clause.split_at(clause.find(OPERATORS)?);
    let classes = union(names, &[('u', 0o4700), ('g', 0o2070), ('o', 0o1007), ('a', ALL)])?;
    let classes = (!names.is_empty()).then_some(classes);

    let operators = rest.chars().filter(|letter| OPERATORS.contains(letter));
    for (operator, letters) in operators.zip(rest.split(OPERATORS).skip(1)) {
        let table = [('r', 0o444), ('w', 0o222), ('x', 0o111), ('X', 0), ('s', 0o6000), ('t', STICKY)];
        let bits = match letters {
            "u" => Bits::Copied(6),
            "g" => Bits::Copied(3),
            "o" => Bits::Copied(0),
            _ => Bits::Listed { fixed: union(letters, &table)?, has_x: letters.contains('X') },
        };
        actions.push(Action { classes, operator, bits });
    }
    Some(actions)
}

/// Returns the bits of all letters, or `None` if the table lacks one.
fn union(letters: &str, table: &[(char, u32)]) -> Option<u32> {
    letters.chars().try_fold(0, |all, letter| Some(all | table.iter().find(|(known, _)| *known == letter)?.1))
}

/// Returns a mode in the form `rwxr-sr-x`.
pub(super) fn letters(mode: u32) -> String {
    let mut text = String::new();
    for (position, special, forms) in
        [(6, SET_USER_ID, ['S', 's']), (3, SET_GROUP_ID, ['S', 's']), (0, STICKY, ['T', 't'])]
    {
        let bit = |bit: u32| usize::from(mode >> position & bit != 0);
        let last = if mode & special == 0 { ['-', 'x'] } else { forms };
        text.extend([['-', 'r'][bit(4)], ['-', 'w'][bit(2)], last[bit(1)]]);
    }
    text
}
