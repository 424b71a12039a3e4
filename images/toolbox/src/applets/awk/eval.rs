//! The evaluation of awk expressions.

use std::cell::RefCell;
use std::rc::Rc;

use super::ast::{CONVFMT, Expr, IGNORECASE, NF, Operator, SUBSEP, Variable};
use super::value::{Array, Text, Value};
use super::{Awk, Run, Slot};
use crate::applets::format::Directive;
use crate::regex::{Regex, Syntax};

/// Maximum number of strings whose compiled regexes are kept.
const MAX_CACHED_REGEXES: usize = 16;

/// The target of an assignment.
pub(super) enum Place {
    Variable(Variable),
    Field(usize),
    Element(Rc<RefCell<Array>>, Vec<u8>),
}

impl Awk<'_> {
    pub(super) fn eval(&mut self, expr: &Expr) -> Run<Value> {
        self.descend()?;
        let result = self.eval_nested(expr);
        self.depth -= 1;
        result
    }

    pub(super) fn eval_all(&mut self, exprs: &[Expr]) -> Run<Vec<Value>> {
        let mut values = Vec::new();
        for expr in exprs {
            values.push(self.eval(expr)?);
        }
        Ok(values)
    }

    pub(super) fn eval_text(&mut self, expr: &Expr) -> Run<Text> {
        let value = self.eval(expr)?;
        self.string(&value)
    }

    fn eval_nested(&mut self, expr: &Expr) -> Run<Value> {
        match expr {
            Expr::Constant(value) => Ok(value.clone()),
            Expr::Regex(regex) => Ok(Value::truth(regex.is_match(&self.whole_record()?))),
            Expr::Variable(_) | Expr::Field(_) | Expr::Element(..) => {
                self.place(expr).and_then(|place| self.load(&place))
            }
            Expr::Group(list) if list.len() == 1 => self.eval(&list[0]),
            Expr::Group(_) => Err("a list in parentheses needs print or in".into()),
            Expr::Assign(operator, operands) => self.assign(*operator, operands),
            Expr::PostIncrement(target, amount) => {
                let place = self.place(target)?;
                let old = self.load(&place)?.number();
                self.store(&place, Value::Number(old + amount)).map(|()| Value::Number(old))
            }
            Expr::Conditional(parts) => {
                let branch = if self.eval(&parts[0])?.is_true() { 1 } else { 2 };
                self.eval(&parts[branch])
            }
            Expr::Binary(operator, operands) => self.binary(*operator, operands),
            Expr::Concatenation(parts) => Ok(Value::text(&self.join(parts, b"")?)),
            Expr::Not(operand) => Ok(Value::truth(!self.eval(operand)?.is_true())),
            Expr::In(subscripts, array) => {
                let key = self.key(subscripts)?;
                Ok(Value::truth(self.array(*array).borrow().get(&key).is_some()))
            }
            Expr::Call(function, args) => self.call(*function, args),
            Expr::Builtin(name, args) => self.builtin(name, args),
            Expr::Getline { source, target } => self.getline(source.as_ref(), target.as_deref()),
        }
    }

    fn assign(&mut self, operator: Option<u8>, [target, source]: &[Expr; 2]) -> Run<Value> {
        let (place, mut value) = (self.place(target)?, self.eval(source)?);
        if let Some(operator) = operator {
            value = arithmetic(operator, &self.load(&place)?, &value)?;
        }
        self.store(&place, value.clone()).map(|()| value)
    }

    fn binary(&mut self, operator: Operator, [left, right]: &[Expr; 2]) -> Run<Value> {
        let left = self.eval(left)?;
        Ok(Value::truth(match operator {
            Operator::And => left.is_true() && self.eval(right)?.is_true(),
            Operator::Or => left.is_true() || self.eval(right)?.is_true(),
            Operator::Matches(expected) => self.regex(right)?.is_match(&self.string(&left)?) == expected,
            Operator::Arithmetic(operator) => return arithmetic(operator, &left, &self.eval(right)?),
            Operator::Compare(results) => {
                let right = self.eval(right)?;
                let order = match left.numeric().zip(right.numeric()) {
                    Some((left, right)) => left.partial_cmp(&right),
                    None => Some(self.string(&left)?.cmp(&self.string(&right)?)),
                };
                // Only `!=` holds for NaN.
                order.map_or(results == [true, false, true], |order| results[(order as i8 + 1) as usize])
            }
        }))
    }

    fn join(&mut self, parts: &[Expr], separator: &[u8]) -> Run<Vec<u8>> {
        let mut text = Vec::new();
        for (index, part) in parts.iter().enumerate() {
            text.extend_from_slice(if index > 0 { separator } else { b"" });
            text.extend_from_slice(&self.eval_text(part)?);
        }
        Ok(text)
    }

    /// Returns the key that subscripts stand for.
    pub(super) fn key(&mut self, subscripts: &[Expr]) -> Run<Vec<u8>> {
        self.join(subscripts, &self.special(SUBSEP)?)
    }

    pub(super) fn place(&mut self, expr: &Expr) -> Run<Place> {
        match expr {
            Expr::Variable(variable) => Ok(Place::Variable(*variable)),
            Expr::Element(array, subscripts) => Ok(Place::Element(self.array(*array), self.key(subscripts)?)),
            Expr::Field(index) => match self.eval(index)?.number() {
                index if index < 0.0 => Err("access to a negative field".into()),
                index => Ok(Place::Field(index as usize)),
            },
            _ => Err("only a variable, a field or an element can be assigned".into()),
        }
    }

    pub(super) fn load(&mut self, place: &Place) -> Run<Value> {
        Ok(match place {
            Place::Variable(Variable::Global(NF)) => Value::count(self.fields()?.len()),
            Place::Variable(variable) => self.slot(*variable).value.clone(),
            Place::Field(0) => Value::Input(self.whole_record()?),
            Place::Field(index) => self.fields()?.get(index - 1).cloned().unwrap_or_else(|| Value::input(b"")),
            Place::Element(array, key) => array.borrow_mut().entry(key).clone(),
        })
    }

    pub(super) fn store(&mut self, place: &Place, value: Value) -> Run<()> {
        match place {
            Place::Variable(variable) => self.set_variable(*variable, value)?,
            Place::Field(0) => self.set_record(self.string(&value)?),
            Place::Field(index) => {
                let count = self.fields()?.len().max(*index);
                self.resize_fields(count)?[index - 1] = value;
            }
            Place::Element(array, key) => *array.borrow_mut().entry(key) = value,
        }
        Ok(())
    }

    pub(super) fn set_variable(&mut self, variable: Variable, value: Value) -> Run<()> {
        match variable {
            Variable::Global(NF) => _ = self.resize_fields(value.number() as usize)?,
            Variable::Global(IGNORECASE) if value.is_true() => {
                return Err("IGNORECASE is not supported; use tolower()".into());
            }
            _ => self.slot(variable).value = value,
        }
        Ok(())
    }

    pub(super) fn slot(&mut self, variable: Variable) -> &mut Slot {
        match variable {
            Variable::Global(index) => &mut self.globals[index],
            Variable::Local(index) => &mut self.locals[index],
        }
    }

    pub(super) fn array(&mut self, variable: Variable) -> Rc<RefCell<Array>> {
        Rc::clone(self.slot(variable).array.get_or_insert_default())
    }

    /// Returns a built-in variable as a string.
    pub(super) fn special(&self, index: usize) -> Run<Text> {
        self.string(&self.globals[index].value)
    }

    pub(super) fn string(&self, value: &Value) -> Run<Text> {
        self.convert(value, CONVFMT)
    }

    /// Converts a value to a string. The variable with index `format` applies to numbers that are not integers.
    pub(super) fn convert(&self, value: &Value, format: usize) -> Run<Text> {
        Ok(match (value, &self.globals[format].value) {
            (Value::Unset, _) => Text::default(),
            (Value::Text(text) | Value::Input(text), _) => Rc::clone(text),
            (Value::Number(number), _) if *number as i64 as f64 == *number => {
                (*number as i64).to_string().as_bytes().into()
            }
            (_, Value::Text(format) | Value::Input(format)) if !format.contains(&b's') => {
                self.sprintf(format, std::slice::from_ref(value))?.into()
            }
            _ => return Err("CONVFMT and OFMT must be formats of a number, such as %.6g".into()),
        })
    }

    /// Returns the regex that an expression stands for.
    pub(super) fn regex(&mut self, expr: &Expr) -> Run<Rc<Regex>> {
        match expr {
            Expr::Regex(regex) => Ok(Rc::clone(regex)),
            _ => self.eval_text(expr).and_then(|pattern| self.compile(&pattern)),
        }
    }

    pub(super) fn compile(&mut self, pattern: &Text) -> Run<Rc<Regex>> {
        if let Some((_, regex)) = self.regexes.iter().find(|(known, _)| known == pattern) {
            return Ok(Rc::clone(regex));
        }
        let regex = Rc::new(Regex::new(pattern, Syntax::Extended)?);
        self.regexes.truncate(MAX_CACHED_REGEXES - 1);
        self.regexes.insert(0, (Rc::clone(pattern), Rc::clone(&regex)));
        Ok(regex)
    }

    pub(super) fn sprintf(&self, mut format: &[u8], mut args: &[Value]) -> Run<Vec<u8>> {
        let mut next = || args.split_off_first().cloned().unwrap_or_default();
        let mut text = Vec::new();
        while let Some(&byte) = format.split_off_first() {
            // As in busybox, a percent sign is a literal if no letter follows, as in `"%d%\n"`.
            if byte != b'%' || !format.iter().any(|next| next.is_ascii_alphabetic() || *next == b'%') {
                text.push(byte);
                continue;
            }
            let directive = Directive::parse(&mut format, true, &mut || next().number() as i64)?;
            text.extend(match directive.conversion {
                b'%' => vec![b'%'],
                b's' => directive.text(&self.string(&next())?),
                b'c' => match next() {
                    value if value.numeric().is_some() => directive.text(&[value.number() as i64 as u8]),
                    value => directive.text(self.string(&value)?.get(..1).unwrap_or_default()),
                },
                b'd' | b'i' | b'o' | b'u' | b'x' | b'X' => directive.integer(next().number() as i64),
                b'e' | b'E' | b'f' | b'F' | b'g' | b'G' => directive.float(next().number()),
                _ => return Err(directive.unknown().into()),
            });
        }
        Ok(text)
    }
}

fn arithmetic(operator: u8, left: &Value, right: &Value) -> Run<Value> {
    let (left, right) = (left.number(), right.number());
    Ok(Value::Number(match operator {
        b'+' => left + right,
        b'-' => left - right,
        b'*' => left * right,
        b'^' => left.powf(right),
        _ if right == 0.0 => return Err("division by zero".into()),
        b'/' => left / right,
        _ => left % right,
    }))
}
