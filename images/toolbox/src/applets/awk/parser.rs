//! The parser for the rules, functions and statements of an awk program.

use super::ast::{Channel, Expr, Function, Program, Rule, SPECIAL, Statement, Variable};
use super::lexer::{self, Token};

/// Maximum nesting of statements and expressions, which keeps the parser within the stack.
const MAX_DEPTH: usize = 200;

pub(super) type Parsed<T> = Result<T, String>;

pub(super) struct Parser {
    tokens: Vec<(Token, usize)>,
    position: usize,
    pub(super) program: Program,
    /// The parameters of the current function.
    locals: Vec<String>,
    depth: usize,
    /// Whether `>` and `|` are redirections, because they are in a `print` and outside of parentheses.
    pub(super) is_in_print: bool,
}

pub(super) fn parse(source: &str) -> Parsed<Program> {
    let program = Program { globals: SPECIAL.split(' ').map(String::from).collect(), ..Program::default() };
    let mut parser = Parser {
        tokens: lexer::tokens(source)?,
        position: 0,
        program,
        locals: Vec::new(),
        depth: 0,
        is_in_print: false,
    };
    loop {
        parser.skip_separators();
        if *parser.peek(0) == Token::End {
            break;
        }
        parser.item().map_err(|message| format!("line {}: {message}", parser.tokens[parser.position].1))?;
    }
    match parser.program.functions.iter().find(|function| function.body.is_none()) {
        Some(function) => Err(format!("call to undefined function {}", function.name)),
        None => Ok(parser.program),
    }
}

impl Parser {
    pub(super) fn peek(&self, ahead: usize) -> &Token {
        self.tokens.get(self.position + ahead).map_or(&Token::End, |(token, _)| token)
    }

    /// Returns the next token if it is a symbol, and otherwise an empty string.
    pub(super) fn symbol(&self) -> &'static str {
        if let Token::Symbol(symbol) = self.peek(0) { symbol } else { "" }
    }

    pub(super) fn advance(&mut self) {
        self.position = (self.position + 1).min(self.tokens.len() - 1);
    }

    pub(super) fn consume(&mut self, symbol: &str) -> bool {
        let is_next = self.symbol() == symbol;
        if is_next {
            self.advance();
        }
        is_next
    }

    pub(super) fn expect(&mut self, symbol: &str) -> Parsed<()> {
        if self.consume(symbol) { Ok(()) } else { Err(format!("{}; expected '{symbol}'", self.unexpected())) }
    }

    pub(super) fn unexpected(&self) -> String {
        let found = match self.peek(0) {
            Token::End => "the end of the program",
            Token::Symbol("\n") => "the end of the line",
            Token::Symbol(symbol) => symbol,
            Token::Name(name) | Token::Call(name) => name,
            _ => "a constant",
        };
        format!("syntax error at {found}")
    }

    pub(super) fn skip_newlines(&mut self) {
        while self.consume("\n") {}
    }

    fn skip_separators(&mut self) {
        while self.consume("\n") || self.consume(";") {}
    }

    /// Counts a level of nesting. The caller restores the returned depth.
    pub(super) fn descend(&mut self) -> Parsed<usize> {
        self.depth += 1;
        if self.depth > MAX_DEPTH { Err("the program is nested too deeply".to_owned()) } else { Ok(self.depth - 1) }
    }

    pub(super) fn ascend(&mut self, depth: usize) {
        self.depth = depth;
    }

    fn name(&mut self) -> Parsed<String> {
        let (Token::Name(name) | Token::Call(name)) = self.peek(0).clone() else { return Err(self.unexpected()) };
        self.advance();
        Ok(name)
    }

    pub(super) fn variable(&mut self) -> Parsed<Variable> {
        let name = self.name()?;
        if let Some(index) = self.locals.iter().position(|local| *local == name) {
            return Ok(Variable::Local(index));
        }
        let globals = &mut self.program.globals;
        Ok(Variable::Global(globals.iter().position(|global| *global == name).unwrap_or_else(|| {
            globals.push(name);
            globals.len() - 1
        })))
    }

    /// Consumes the name of a function and returns its index.
    pub(super) fn function(&mut self) -> Parsed<usize> {
        let name = self.name()?;
        let functions = &mut self.program.functions;
        Ok(functions.iter().position(|function| function.name == name).unwrap_or_else(|| {
            functions.push(Function { name, parameters: 0, body: None });
            functions.len() - 1
        }))
    }

    fn item(&mut self) -> Parsed<()> {
        if self.consume("BEGIN") {
            let action = self.block()?;
            self.program.begin.push(action);
        } else if self.consume("END") {
            let action = self.block()?;
            self.program.end.push(action);
        } else if self.consume("function") || self.consume("func") {
            let index = self.function()?;
            self.expect("(")?;
            while !self.consume(")") {
                let name = self.name()?;
                self.locals.push(name);
                self.consume(",");
                self.skip_newlines();
            }
            let body = self.block()?;
            let function = &mut self.program.functions[index];
            function.parameters = std::mem::take(&mut self.locals).len();
            if function.body.replace(body).is_some() {
                return Err(format!("function {} is defined twice", function.name));
            }
        } else {
            let patterns = if self.symbol() == "{" { Vec::new() } else { self.list()? };
            let action = match self.symbol() {
                _ if patterns.len() > 2 => return Err("a range has only two patterns".to_owned()),
                "{" => self.block()?,
                _ => self.end_statement(Statement::Print { is_formatted: false, args: Vec::new(), target: None })?,
            };
            self.program.rules.push(Rule { patterns, action });
        }
        Ok(())
    }

    fn block(&mut self) -> Parsed<Statement> {
        self.skip_newlines();
        self.expect("{")?;
        let mut statements = Vec::new();
        loop {
            self.skip_separators();
            if self.consume("}") {
                return Ok(Statement::Block(statements));
            }
            statements.push(self.statement()?);
        }
    }

    fn is_at_statement_end(&self) -> bool {
        matches!(self.peek(0), Token::End | Token::Symbol(";" | "\n" | "}"))
    }

    fn end_statement(&self, statement: Statement) -> Parsed<Statement> {
        if self.is_at_statement_end() || self.symbol() == "else" { Ok(statement) } else { Err(self.unexpected()) }
    }

    fn condition(&mut self) -> Parsed<Expr> {
        self.expect("(")?;
        let condition = self.expression()?;
        self.expect(")").map(|()| condition)
    }

    fn statement(&mut self) -> Parsed<Statement> {
        let depth = self.descend()?;
        self.skip_newlines();
        let statement = if self.symbol() == "{" {
            self.block()?
        } else if self.consume(";") {
            Statement::Block(Vec::new())
        } else if self.consume("if") {
            let (condition, then) = (self.condition()?, self.statement()?);
            self.skip_separators();
            let otherwise = if self.consume("else") { self.statement()? } else { Statement::Block(Vec::new()) };
            Statement::If(condition, Box::new([then, otherwise]))
        } else if self.consume("while") {
            Statement::Loop {
                condition: self.condition()?,
                step: None,
                body: Box::new(self.statement()?),
                tests_first: true,
            }
        } else if self.consume("do") {
            let body = Box::new(self.statement()?);
            self.skip_separators();
            self.expect("while")?;
            Statement::Loop { condition: self.condition()?, step: None, body, tests_first: false }
        } else if self.consume("for") {
            self.for_loop()?
        } else {
            let statement = self.simple_statement()?;
            self.end_statement(statement)?
        };
        self.ascend(depth);
        Ok(statement)
    }

    fn for_loop(&mut self) -> Parsed<Statement> {
        self.expect("(")?;
        if (self.peek(1), self.peek(3)) == (&Token::Symbol("in"), &Token::Symbol(")")) {
            let key = Expr::Variable(self.variable()?);
            self.advance();
            let array = self.variable()?;
            self.advance();
            return Ok(Statement::ForIn(key, array, Box::new(self.statement()?)));
        }
        let mut clause = |end: &str| {
            self.skip_newlines();
            let clause = if self.symbol() == end { None } else { Some(self.expression()?) };
            self.expect(end).map(|()| clause)
        };
        let (start, condition, step) = (clause(";")?, clause(";")?.unwrap_or(Expr::number(1.0)), clause(")")?);
        let body = Statement::Loop { condition, step, body: Box::new(self.statement()?), tests_first: true };
        Ok(Statement::Block(start.map(Statement::Expr).into_iter().chain([body]).collect()))
    }

    fn simple_statement(&mut self) -> Parsed<Statement> {
        let keyword = self.symbol();
        if !matches!(
            keyword,
            "break" | "continue" | "next" | "nextfile" | "exit" | "return" | "delete" | "print" | "printf"
        ) {
            return self.expression().map(Statement::Expr);
        }
        self.advance();
        Ok(match keyword {
            "break" => Statement::Break,
            "continue" => Statement::Continue,
            "next" => Statement::Next,
            "nextfile" => Statement::NextFile,
            "delete" => {
                Statement::Delete(self.variable()?, if self.consume("[") { self.enclosed("]")? } else { Vec::new() })
            }
            "exit" | "return" => {
                let value = if self.is_at_statement_end() { None } else { Some(self.expression()?) };
                if keyword == "exit" { Statement::Exit(value) } else { Statement::Return(value) }
            }
            _ => self.print(keyword == "printf")?,
        })
    }

    fn print(&mut self, is_formatted: bool) -> Parsed<Statement> {
        let channel = |parser: &Parser| match parser.symbol() {
            ">" => Some(Channel::File),
            ">>" => Some(Channel::Append),
            "|" => Some(Channel::Command),
            _ => None,
        };
        self.is_in_print = true;
        let mut args = if self.is_at_statement_end() || channel(self).is_some() { Vec::new() } else { self.list()? };
        if let [Expr::Group(list)] = &mut args[..] {
            args = std::mem::take(list);
        }
        let mut target = None;
        if let Some(channel) = channel(self) {
            self.advance();
            target = Some((channel, self.expression()?));
        }
        self.is_in_print = false;
        if is_formatted && args.is_empty() {
            Err("printf needs a format".to_owned())
        } else {
            Ok(Statement::Print { is_formatted, args, target })
        }
    }
}
