//! The execution of awk statements and function calls.

use super::ast::{Channel, Expr, OFMT, OFS, ORS, Statement};
use super::value::{Array, Value};
use super::{Awk, Jump, Run, Slot};

/// Maximum number of nested statements and expressions, which keeps a recursive function within the stack. For
/// the same reason, functions with large frames are not inlined into the recursive ones.
const MAX_DEPTH: usize = 800;
/// Number of loop iterations between two checks for signals.
const CHECK_INTERVAL: u32 = 4096;

impl Awk<'_> {
    /// Counts a level of nesting, which the caller removes again.
    pub(super) fn descend(&mut self) -> Run<()> {
        self.depth += 1;
        if self.depth > MAX_DEPTH { Err("function calls are nested too deeply; use a loop".into()) } else { Ok(()) }
    }

    pub(super) fn execute_all(&mut self, statements: &[Statement]) -> Run<()> {
        statements.iter().try_for_each(|statement| self.execute(statement))
    }

    pub(super) fn execute(&mut self, statement: &Statement) -> Run<()> {
        self.descend()?;
        let result = self.execute_nested(statement);
        self.depth -= 1;
        result
    }

    fn execute_nested(&mut self, statement: &Statement) -> Run<()> {
        match statement {
            Statement::Expr(expr) => _ = self.eval(expr)?,
            Statement::Print { is_formatted, args, target } => self.print(*is_formatted, args, target.as_ref())?,
            Statement::Block(statements) => self.execute_all(statements)?,
            Statement::If(condition, branches) => {
                let branch = usize::from(!self.eval(condition)?.is_true());
                self.execute(&branches[branch])?;
            }
            Statement::Loop { condition, step, body, tests_first } => {
                let mut skips_test = !tests_first;
                while (std::mem::take(&mut skips_test) || self.eval(condition)?.is_true()) && self.iterate(body)? {
                    if let Some(step) = step {
                        self.eval(step)?;
                    }
                }
            }
            Statement::ForIn(variable, array, body) => {
                let keys = self.array(*array).borrow().keys();
                for key in keys {
                    let place = self.place(variable)?;
                    self.store(&place, Value::Input(key))?;
                    if !self.iterate(body)? {
                        break;
                    }
                }
            }
            Statement::Delete(array, subscripts) if subscripts.is_empty() => {
                *self.array(*array).borrow_mut() = Array::default()
            }
            Statement::Delete(array, subscripts) => {
                let key = self.key(subscripts)?;
                self.array(*array).borrow_mut().remove(&key);
            }
            Statement::Break => return Err(Jump::Break),
            Statement::Continue => return Err(Jump::Continue),
            Statement::Next => return Err(Jump::Next),
            Statement::NextFile => return Err(Jump::NextFile),
            Statement::Return(None) => return Err(Jump::Return(Value::Unset)),
            Statement::Return(Some(value)) => return Err(Jump::Return(self.eval(value)?)),
            Statement::Exit(status) => {
                if let Some(status) = status {
                    self.status = self.eval(status)?.number() as i32 & 0xff;
                }
                return Err(Jump::Exit);
            }
        }
        Ok(())
    }

    /// Runs the body of a loop and returns whether the loop continues.
    fn iterate(&mut self, body: &Statement) -> Run<bool> {
        self.iterations = (self.iterations + 1) % CHECK_INTERVAL;
        if self.iterations == 0 {
            self.context.check_signals()?;
        }
        match self.execute(body) {
            Ok(()) | Err(Jump::Continue) => Ok(true),
            Err(Jump::Break) => Ok(false),
            Err(jump) => Err(jump),
        }
    }

    #[inline(never)]
    fn print(&mut self, is_formatted: bool, args: &[Expr], target: Option<&(Channel, Expr)>) -> Run<()> {
        let values = self.eval_all(args)?;
        let mut text = if is_formatted { self.sprintf(&self.string(&values[0])?, &values[1..])? } else { Vec::new() };
        if !is_formatted {
            for (index, value) in values.iter().enumerate() {
                if index > 0 {
                    text.extend_from_slice(&self.special(OFS)?);
                }
                text.extend_from_slice(&self.convert(value, OFMT)?);
            }
            if values.is_empty() {
                text.extend_from_slice(&self.whole_record()?);
            }
            text.extend_from_slice(&self.special(ORS)?);
        }
        let target = match target {
            Some((channel, name)) => Some((*channel, self.eval_text(name)?)),
            None => None,
        };
        self.write(target, &text)
    }

    pub(super) fn call(&mut self, index: usize, args: &[Expr]) -> Run<Value> {
        let function = &self.program.functions[index];
        let mut locals = Vec::new();
        for arg in args {
            let value = self.eval(arg)?;
            // The function may use an unset variable as an array.
            let array = match (arg, &value) {
                (Expr::Variable(variable), Value::Unset) => Some(self.array(*variable)),
                _ => None,
            };
            locals.push(Slot { value, array });
        }
        locals.resize(function.parameters, Slot::default());
        let caller = std::mem::replace(&mut self.locals, locals);
        let result = self.execute_all(function.body.as_slice());
        self.locals = caller;
        match result {
            Ok(()) => Ok(Value::Unset),
            Err(Jump::Return(value)) => Ok(value),
            Err(jump) => Err(jump),
        }
    }
}
