//! `$(VAR)` references in commands, arguments and environment values (META-04).

use alloc::string::String;
use core::fmt;

/// Maximum total size of a process's arguments and environment, in bytes. It matches the Linux limit.
pub const MAX_BYTES: usize = 2 << 20;

/// The remaining part of [`MAX_BYTES`]. A limit is needed because each variable can reference the previous one twice,
/// so sixty variables would exhaust any memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ByteBudget(usize);

/// The error returned when expanded text exceeds the byte budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TooLong;

impl Default for ByteBudget {
    fn default() -> Self {
        Self(MAX_BYTES)
    }
}

impl ByteBudget {
    /// Deducts `bytes` from the budget.
    ///
    /// # Errors
    /// Fails if fewer than `bytes` remain.
    pub fn take(&mut self, bytes: usize) -> Result<(), TooLong> {
        self.0 = self.0.checked_sub(bytes).ok_or(TooLong)?;
        Ok(())
    }
}

/// Replaces every `$(NAME)` that `lookup` resolves. `$$` is an escaped `$`. Unknown and unclosed references are left
/// unchanged. Substituted values are not expanded again.
///
/// # Errors
/// Fails if the result exceeds the byte budget. The length of the result is deducted from the budget.
pub fn expand<'a>(
    text: &str,
    lookup: impl Fn(&str) -> Option<&'a str>,
    budget: &mut ByteBudget,
) -> Result<String, TooLong> {
    let mut expanded = String::new();
    let mut push = |part: &str| -> Result<(), TooLong> {
        budget.take(part.len())?;
        expanded.push_str(part);
        Ok(())
    };
    let mut rest = text;
    // No reference is closed after this position. Searching for `)` after every `$(` would take quadratic time.
    let last_bracket = text.rfind(')').unwrap_or(0);
    let is_closed = |inner: &&str| text.len() - inner.len() <= last_bracket;
    while let Some(dollar) = rest.find('$') {
        push(&rest[..dollar])?;
        let after = &rest[dollar + 1..];
        if let Some(escaped) = after.strip_prefix('$') {
            push("$")?;
            rest = escaped;
        } else if let Some((name, behind)) =
            after.strip_prefix('(').filter(is_closed).and_then(|inner| inner.split_once(')'))
        {
            match lookup(name) {
                Some(value) => push(value)?,
                None => ["$(", name, ")"].into_iter().try_for_each(&mut push)?,
            }
            rest = behind;
        } else {
            push("$")?;
            rest = after;
        }
    }
    push(rest)?;
    Ok(expanded)
}

impl fmt::Display for TooLong {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "arguments and environment exceed {MAX_BYTES} bytes; shorten the values of $(NAME) references")
    }
}

impl core::error::Error for TooLong {}

#[cfg(test)]
mod tests {
    use super::*;

    fn expanded(text: &str) -> String {
        let lookup = |name: &str| match name {
            "A" => Some("x"),
            "B" => Some("$(A)"),
            _ => None,
        };
        expand(text, lookup, &mut ByteBudget::default()).unwrap()
    }

    #[test]
    fn known_names_are_replaced_once() {
        assert_eq!(expanded("$(A)-$(B)"), "x-$(A)");
    }

    #[test]
    fn unknown_and_unclosed_references_stay() {
        assert_eq!(expanded("$(NONE) $(A $ $A"), "$(NONE) $(A $ $A");
    }

    #[test]
    fn double_dollar_is_an_escape() {
        assert_eq!(expanded("$$(A) $$$(A)"), "$(A) $x");
    }

    #[test]
    fn many_unclosed_references_are_unchanged() {
        let open = "$(".repeat(500_000);
        assert_eq!(expanded(&open), open);
        assert_eq!(expanded(&alloc::format!("$(A){open}")), alloc::format!("x{open}"));
    }

    #[test]
    fn exponential_expansion_is_rejected() {
        let mut budget = ByteBudget::default();
        let mut value = String::from("x");
        let doubled = (0..60).try_for_each(|_| {
            value = expand("$(A)$(A)", |_| Some(&value), &mut budget)?;
            Ok(())
        });
        assert_eq!(doubled, Err(TooLong));
        assert!(value.len() < MAX_BYTES);
    }
}
