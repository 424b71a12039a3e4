//! The options of `set` and `shopt`.

/// The name and the letter of each option of `set`. The position is the option's bit.
pub(super) const SET: [(&str, char); 19] = [
    ("errexit", 'e'),
    ("noglob", 'f'),
    ("nounset", 'u'),
    ("xtrace", 'x'),
    ("allexport", 'a'),
    ("noclobber", 'C'),
    ("noexec", 'n'),
    ("verbose", 'v'),
    ("errtrace", 'E'),
    ("pipefail", ' '),
    // The rest controls features that the shell does not have: job control, hashing, history and debug traps.
    ("monitor", 'm'),
    ("notify", 'b'),
    ("hashall", 'h'),
    ("histexpand", 'H'),
    ("functrace", 'T'),
    ("history", ' '),
    ("emacs", ' '),
    ("vi", ' '),
    ("posix", ' '),
];

/// The options of `shopt`. Their bits follow those of [`SET`].
pub(super) const SHOPT: [&str; 5] = ["nullglob", "dotglob", "nocasematch", "inherit_errexit", "expand_aliases"];

/// A set of options.
#[derive(Clone, Copy, Default)]
pub(super) struct Options(u32);

impl Options {
    pub(super) const ERREXIT: usize = 0;
    pub(super) const NOGLOB: usize = 1;
    pub(super) const NOUNSET: usize = 2;
    pub(super) const XTRACE: usize = 3;
    pub(super) const ALLEXPORT: usize = 4;
    pub(super) const NOCLOBBER: usize = 5;
    pub(super) const NOEXEC: usize = 6;
    pub(super) const VERBOSE: usize = 7;
    pub(super) const ERRTRACE: usize = 8;
    pub(super) const PIPEFAIL: usize = 9;
    pub(super) const NULLGLOB: usize = SET.len();
    pub(super) const DOTGLOB: usize = SET.len() + 1;
    pub(super) const NOCASEMATCH: usize = SET.len() + 2;
    pub(super) const INHERIT_ERREXIT: usize = SET.len() + 3;
    pub(super) const EXPAND_ALIASES: usize = SET.len() + 4;

    pub(super) fn has(self, option: usize) -> bool {
        self.0 & 1 << option != 0
    }

    pub(super) fn switch(&mut self, option: usize, is_on: bool) {
        self.0 = self.0 & !(1 << option) | u32::from(is_on) << option;
    }

    /// Returns the option of `set` with this name.
    pub(super) fn named(name: &str) -> Option<usize> {
        SET.iter().position(|(known, _)| *known == name)
    }

    /// Returns the value of `$-`.
    pub(super) fn letters(self) -> String {
        let enabled = SET.iter().enumerate().filter(|(option, (_, letter))| self.has(*option) && *letter != ' ');
        enabled.map(|(_, (_, letter))| letter).collect()
    }

    /// Applies the leading options of `args` and returns the rest, which may start with `--`. It also returns the
    /// letters that are not options of `set`, which must be in `other_letters`.
    pub(super) fn read<'a>(
        &mut self,
        mut args: &'a [String],
        other_letters: &str,
    ) -> Result<(&'a [String], String), String> {
        let mut others = String::new();
        while let Some(arg) = args.first().filter(|arg| arg.len() > 1 && arg.starts_with(['-', '+']) && *arg != "--") {
            args = &args[1..];
            if arg.starts_with("--") {
                return Err(format!("illegal option {arg}"));
            }
            for letter in arg[1..].chars() {
                let option = if letter == 'o' {
                    let name = args.split_off_first().ok_or("-o: needs the name of an option")?;
                    Options::named(name).ok_or_else(|| format!("illegal option -o {name}"))?
                } else if other_letters.contains(letter) {
                    others.push(letter);
                    continue;
                } else {
                    let option = SET.iter().position(|(_, known)| *known == letter && letter != ' ');
                    option.ok_or_else(|| format!("illegal option -{letter}"))?
                };
                self.switch(option, arg.starts_with('-'));
            }
        }
        Ok((args, others))
    }
}
