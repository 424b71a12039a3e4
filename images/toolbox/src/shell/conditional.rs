//! Evaluation of `[[ ]]`.

use super::options::Options;
use super::scheduler::Boxed;
use super::syntax::Condition;
use super::{Flow, Outcome, Shell, bytes, pattern};
use crate::regex;

impl Shell {
    /// Returns 0 if the condition holds, 1 if it does not, and 2 after an error.
    pub(super) fn test<'a>(&'a mut self, condition: &'a Condition) -> Boxed<'a, Outcome> {
        Box::pin(async move {
            let holds = match condition {
                Condition::Not(inner) => return Ok([1, 0, 2][self.test(inner).await?.min(2) as usize]),
                Condition::All(terms) | Condition::Any(terms) => {
                    let undecided = i32::from(matches!(condition, Condition::Any(_)));
                    for term in terms {
                        let status = self.test(term).await?;
                        if status != undecided {
                            return Ok(status);
                        }
                    }
                    return Ok(undecided);
                }
                Condition::Unary(operator, operand) => {
                    let operand = self.expand_text(operand).await?;
                    self.check(operator, &operand)
                }
                Condition::Binary(left, operator, right) => {
                    let left = self.expand_text(left).await?;
                    let right = self.expand_field(right).await?;
                    self.compare(&left, operator, &right.text, &right.pattern)
                }
            };
            Ok::<_, Flow>(holds.map_or_else(
                |message| {
                    self.print_error(&format!("[[: {message}"));
                    2
                },
                |holds| i32::from(!holds),
            ))
        })
    }

    /// Returns whether a pattern of `case` or `[[ ]]` matches a text.
    pub(super) fn matches(&self, pattern: &str, text: &str) -> bool {
        let folds = self.options.has(Options::NOCASEMATCH);
        let letters = |text: &str| -> Vec<char> {
            text.chars().map(|letter| if folds { letter.to_ascii_lowercase() } else { letter }).collect()
        };
        pattern::matches(&letters(pattern), &letters(text))
    }

    fn check(&mut self, operator: &str, operand: &str) -> Result<bool, String> {
        Ok(match operator {
            "-n" => !operand.is_empty(),
            "-z" => operand.is_empty(),
            "-v" => self.fetch(operand)?.is_some(),
            "-o" => Options::named(operand).is_some_and(|option| self.options.has(option)),
            _ => self.call_applet(&["test", operator, operand].map(String::from)) == 0,
        })
    }

    fn compare(&mut self, left: &str, operator: &str, right: &str, pattern: &str) -> Result<bool, String> {
        Ok(match operator {
            "=" | "==" => self.matches(pattern, left),
            "!=" => !self.matches(pattern, left),
            "=~" => self.match_regex(pattern, left)?,
            "<" => left < right,
            ">" => left > right,
            "-nt" | "-ot" | "-ef" => self.call_applet(&["test", left, operator, right].map(String::from)) == 0,
            _ => {
                let order = self.number(left)?.cmp(&self.number(right)?);
                match operator {
                    "-eq" => order.is_eq(),
                    "-ne" => order.is_ne(),
                    "-lt" => order.is_lt(),
                    "-le" => order.is_le(),
                    "-gt" => order.is_gt(),
                    _ => order.is_ge(),
                }
            }
        })
    }

    /// Evaluates an operand of a numeric comparison: an expression in bash, and a decimal number in busybox.
    fn number(&mut self, text: &str) -> Result<i64, String> {
        if self.is_bash { self.calculate(text) } else { text.trim().parse().map_err(|_| format!("{text}: bad number")) }
    }

    /// Matches an extended regular expression, and stores the match and its groups in `BASH_REMATCH`.
    fn match_regex(&mut self, pattern: &str, text: &str) -> Result<bool, String> {
        let ignores_case = self.options.has(Options::NOCASEMATCH);
        let options = regex::Options { syntax: regex::Syntax::Extended, ignores_case, ..regex::Options::default() };
        let regex = regex::Regex::with_options(pattern.as_bytes(), options)?;
        let groups: Vec<String> = regex.find(text.as_bytes(), 0).map_or(Vec::new(), |found| {
            (0..=regex.groups.min(9)).map(|number| bytes::decode(found.group(number, text.as_bytes()))).collect()
        });
        let is_match = !groups.is_empty();
        self.assign_list("BASH_REMATCH", groups)?;
        Ok(is_match)
    }
}
