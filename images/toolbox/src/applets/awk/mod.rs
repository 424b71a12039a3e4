//! `awk`: POSIX awk with the extensions of busybox. Strings consist of bytes.

mod ast;
mod builtins;
mod eval;
mod execute;
mod expression;
mod io;
mod lexer;
mod parser;
mod record;
mod value;

use std::cell::RefCell;
use std::rc::Rc;

use ast::{ARGC, ARGV, CONVFMT, ENVIRON, FNR, FS, NR, OFMT, OFS, ORS, Program, RS, SUBSEP, Variable};
use value::{Array, Text, Value};

use super::{Context, Failure, Status};
use crate::cmdline;
use crate::regex::Regex;
use crate::shell::scheduler::block_on;

/// A variable. Its uses decide whether it is a scalar or an array.
#[derive(Clone, Default)]
struct Slot {
    value: Value,
    /// The array, which a function shares with its caller.
    array: Option<Rc<RefCell<Array>>>,
}

/// The reason that a statement did not run to its end.
enum Jump {
    Break,
    Continue,
    Next,
    NextFile,
    Return(Value),
    Exit,
    Fail(Failure),
}

impl<T: Into<Failure>> From<T> for Jump {
    fn from(failure: T) -> Jump {
        Jump::Fail(failure.into())
    }
}

type Run<T> = Result<T, Jump>;

/// The state of a running program.
struct Awk<'a> {
    context: &'a Context<'a>,
    program: &'a Program,
    globals: Vec<Slot>,
    /// The parameters of the current function.
    locals: Vec<Slot>,
    record: record::Record,
    streams: io::Streams,
    /// The most recently compiled strings.
    regexes: Vec<(Text, Rc<Regex>)>,
    /// Number of nested statements and expressions, including those of calling functions.
    depth: usize,
    /// Number of loop iterations, which sets the pace of the checks for signals.
    iterations: u32,
    seed: f64,
    random_state: u64,
    status: i32,
}

/// `awk [-F SEPARATOR] [-v NAME=VALUE]… {PROGRAM | -f FILE… | -e PROGRAM…} [FILE | NAME=VALUE]…`.
pub(super) fn run(context: &mut Context<'_>) -> Status {
    block_on(interpret(context, false))
}

/// Runs awk. If `suspends` is set, it yields to the other tasks while a pipe holds no complete record.
pub(super) async fn interpret(context: &Context<'_>, suspends: bool) -> Status {
    let options = cmdline::parse(context.operands(), "+F:v:f:e:", &[])?;
    let (mut operands, mut sources) = (&options.operands[..], Vec::new());
    for name in options.values("f") {
        sources.push(context.read_text(name)?);
    }
    sources.extend(options.values("e").map(String::from));
    if sources.is_empty() {
        sources.push(
            (*operands.split_off_first().ok_or("usage: awk [-F SEPARATOR] [-v NAME=VALUE] PROGRAM [FILE…]")?)
                .to_owned(),
        );
    }
    let program = parser::parse(&sources.join("\n"))?;
    let mut awk = Awk::new(context, &program, operands);
    let run = async {
        if let Some(separator) = options.value("F") {
            awk.globals[FS].value = Value::text(&lexer::unescape(separator.as_bytes(), lexer::Origin::Separator));
        }
        for assignment in options.values("v") {
            if !awk.assign_argument(assignment)? {
                return Err(format!("-v {assignment}: use NAME=VALUE").into());
            }
        }
        awk.run_program(suspends).await
    };
    match run.await.and_then(|()| awk.close_all()) {
        Ok(()) => Ok(awk.status),
        Err(Jump::Fail(failure)) => Err(failure),
        Err(_) => Err("break, continue, next or return is used where it has no meaning".into()),
    }
}

impl<'a> Awk<'a> {
    fn new(context: &'a Context<'a>, program: &'a Program, operands: &[&str]) -> Awk<'a> {
        let mut awk = Awk {
            context,
            program,
            globals: vec![Slot::default(); program.globals.len()],
            locals: Vec::new(),
            record: record::Record::default(),
            streams: io::Streams::default(),
            regexes: Vec::new(),
            depth: 0,
            iterations: 0,
            seed: 1.0,
            random_state: 1.0_f64.to_bits(),
            status: 0,
        };
        for (index, text) in
            [(FS, " "), (OFS, " "), (ORS, "\n"), (RS, "\n"), (SUBSEP, "\x1c"), (CONVFMT, "%.6g"), (OFMT, "%.6g")]
        {
            awk.globals[index].value = Value::text(text.as_bytes());
        }
        for (index, count) in [(NR, 0), (FNR, 0), (ARGC, operands.len() + 1)] {
            awk.globals[index].value = Value::count(count);
        }
        let (arguments, environment) = (awk.array(Variable::Global(ARGV)), awk.array(Variable::Global(ENVIRON)));
        for (index, argument) in ["awk"].iter().chain(operands).enumerate() {
            *arguments.borrow_mut().entry(index.to_string().as_bytes()) = Value::input(argument.as_bytes());
        }
        for (name, value) in context.shell.vars.exported() {
            *environment.borrow_mut().entry(name.as_bytes()) = Value::input(value.as_bytes());
        }
        awk
    }

    /// Performs an assignment from the command line. Returns `false` if the argument is not one.
    fn assign_argument(&mut self, argument: &str) -> Run<bool> {
        let is_name = |name: &str| {
            name.starts_with(|first: char| !first.is_ascii_digit())
                && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        };
        let Some((name, value)) = argument.split_once('=').filter(|(name, _)| is_name(name)) else { return Ok(false) };
        if let Some(index) = self.program.globals.iter().position(|global| global == name) {
            self.set_variable(
                Variable::Global(index),
                Value::input(&lexer::unescape(value.as_bytes(), lexer::Origin::String)),
            )?;
        }
        Ok(true)
    }

    async fn run_program(&mut self, suspends: bool) -> Run<()> {
        let program = self.program;
        let until_exit = |result| if matches!(result, Err(Jump::Exit)) { Ok(()) } else { result };
        until_exit(match self.execute_all(&program.begin) {
            Ok(()) => self.run_rules(suspends).await,
            jump => jump,
        })?;
        until_exit(self.execute_all(&program.end))
    }

    async fn run_rules(&mut self, suspends: bool) -> Run<()> {
        let mut open_ranges = vec![false; self.program.rules.len()];
        while !(self.program.rules.is_empty() && self.program.end.is_empty())
            && let Some(record) = if suspends { self.await_record().await? } else { self.next_record()? }
        {
            self.set_record(record.into());
            match self.apply_rules(&mut open_ranges) {
                Err(Jump::Next) => {}
                Err(Jump::NextFile) => self.streams.skip_file(),
                result => result?,
            }
        }
        Ok(())
    }

    fn apply_rules(&mut self, open_ranges: &mut [bool]) -> Run<()> {
        for (rule, is_open) in self.program.rules.iter().zip(open_ranges) {
            if *is_open || rule.patterns.is_empty() || self.eval(&rule.patterns[0])?.is_true() {
                *is_open = rule.patterns.len() == 2 && !self.eval(&rule.patterns[1])?.is_true();
                self.execute(&rule.action)?;
            }
        }
        Ok(())
    }
}
