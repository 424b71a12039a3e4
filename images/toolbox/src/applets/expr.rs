//! `expr`.

use super::{Context, Failure, Status};
use crate::regex::{Regex, Syntax};

/// The binary operators, from the lowest precedence to the highest.
const LEVELS: [&[&str]; 6] =
    [&["|"], &["&"], &["<", "<=", "=", "==", "!=", ">=", ">"], &["+", "-"], &["*", "/", "%"], &[":"]];
/// Maximum depth of parentheses and functions.
const MAX_DEPTH: usize = 100;

/// `expr EXPRESSION`. Exits with 1 if the result is empty or 0, and with 2 if the expression is invalid.
pub(super) fn run(context: &mut Context<'_>) -> Status {
    let mut rest = context.operands();
    let value = binary(&mut rest, 0, 0).and_then(|value| match rest.first() {
        Some(extra) => Err(format!("syntax error: unexpected '{extra}'")),
        None => Ok(value),
    });
    let value = value.map_err(|message| Failure::Message(2, message))?;
    context.print(&value)?;
    Ok(i32::from(is_null(&value)))
}

fn is_null(value: &str) -> bool {
    value.is_empty() || value.parse() == Ok(0_i64)
}

fn binary(rest: &mut &[String], level: usize, depth: usize) -> Result<String, String> {
    let Some(operators) = LEVELS.get(level) else { return primary(rest, depth + 1) };
    let mut left = binary(rest, level + 1, depth)?;
    while let Some(operator) = rest.first().filter(|word| operators.contains(&word.as_str())) {
        rest.split_off_first();
        left = apply(left, operator, binary(rest, level + 1, depth)?)?;
    }
    Ok(left)
}

fn primary(rest: &mut &[String], depth: usize) -> Result<String, String> {
    if depth > MAX_DEPTH {
        return Err("the expression is nested too deeply".to_owned());
    }
    let word = rest.split_off_first().ok_or("syntax error: missing operand")?;
    let mut operand = || primary(rest, depth + 1);
    Ok(match word.as_str() {
        "length" => operand()?.len().to_string(),
        "match" => apply(operand()?, ":", operand()?)?,
        "index" => {
            let (text, letters) = (operand()?, operand()?);
            text.find(|letter| letters.contains(letter)).map_or(0, |at| at + 1).to_string()
        }
        "substr" => {
            let (text, start, length) =
                (operand()?, operand()?.parse().unwrap_or(0_usize), operand()?.parse().unwrap_or(0));
            let bytes: Vec<u8> = text.bytes().skip(start.wrapping_sub(1)).take(length).collect();
            String::from_utf8_lossy(&bytes).into_owned()
        }
        "quote" => rest.split_off_first().ok_or("syntax error: missing operand")?.clone(),
        "(" => {
            let value = binary(rest, 0, depth)?;
            rest.split_off_first().filter(|word| *word == ")").ok_or("syntax error: missing ')'")?;
            value
        }
        _ => word.clone(),
    })
}

fn apply(left: String, operator: &str, right: String) -> Result<String, String> {
    let numbers = left.parse::<i64>().ok().zip(right.parse::<i64>().ok());
    let order = numbers.map_or_else(|| left.cmp(&right), |(a, b)| a.cmp(&b));
    let holds = match operator {
        "|" => return Ok(if is_null(&left) { right } else { left }),
        "&" => return Ok(if is_null(&left) || is_null(&right) { "0".to_owned() } else { left }),
        ":" => {
            let regex = Regex::new(right.as_bytes(), Syntax::Basic)?;
            let found = regex.find(left.as_bytes(), 0).filter(|found| found.range().start == 0);
            return Ok(match regex.groups {
                0 => found.map_or(0, |found| found.range().end).to_string(),
                _ => String::from_utf8_lossy(found.map_or(&[], |found| found.group(1, left.as_bytes()))).into_owned(),
            });
        }
        "<" => order.is_lt(),
        "<=" => order.is_le(),
        "=" | "==" => order.is_eq(),
        "!=" => order.is_ne(),
        ">=" => order.is_ge(),
        ">" => order.is_gt(),
        _ => {
            let (a, b) = numbers.ok_or("non-numeric argument")?;
            let result = match operator {
                "+" => a.checked_add(b),
                "-" => a.checked_sub(b),
                "*" => a.checked_mul(b),
                _ if b == 0 => return Err("division by zero".to_owned()),
                "/" => a.checked_div(b),
                _ => a.checked_rem(b),
            };
            return Ok(result.ok_or("the result does not fit in 64 bits")?.to_string());
        }
    };
    Ok(u8::from(holds).to_string())
}
