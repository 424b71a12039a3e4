//! Word expansion: parameters, substitutions, field splitting and pathname expansion.

use std::rc::Rc;

use super::fields::{Field, Fields};
use super::options::Options;
use super::scheduler::{self, Boxed, boxed};
use super::syntax::{List, Part};
use super::{Flow, Shell, bytes, pattern};
use crate::shell::stream::Stream;

/// The place of a word's parts, which determines how their text is treated.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    Word,
    /// The word of an unquoted `${X:-word}`, whose literal text is also split into fields.
    Operand,
    Quoted,
}

impl Shell {
    /// Performs all expansions on a word, which yields zero or more fields.
    pub(super) async fn expand_fields(&mut self, word: &[Part]) -> Result<Vec<String>, Flow> {
        let mut fields = Fields::new(Some(self.separators().to_owned()));
        self.expand_into(word, &mut fields, Place::Word).await?;
        let mut expanded = Vec::new();
        for field in fields.finish() {
            let is_pattern = !self.options.has(Options::NOGLOB) && pattern::has_wildcards(&field.pattern);
            let files =
                is_pattern.then(|| pattern::files(&self.cwd, &field.pattern, self.options.has(Options::DOTGLOB)));
            match files {
                Some(files) if !files.is_empty() || self.options.has(Options::NULLGLOB) => expanded.extend(files),
                _ => expanded.push(field.text),
            }
        }
        Ok(expanded)
    }

    /// Expands a word without field splitting or pathname expansion, for assignments, redirection targets and `case`.
    pub(super) async fn expand_text(&mut self, word: &[Part]) -> Result<String, Flow> {
        Ok(self.expand_field(word).await?.text)
    }

    /// Like [`Shell::expand_text`], but also returns the word as a pattern.
    pub(super) async fn expand_field(&mut self, word: &[Part]) -> Result<Field, Flow> {
        let mut fields = Fields::new(None);
        self.expand_into(word, &mut fields, Place::Word).await?;
        Ok(fields.finish().pop().unwrap_or_default())
    }

    /// Returns the characters that separate fields.
    pub(super) fn separators(&self) -> &str {
        self.vars.value("IFS").unwrap_or(" \t\n")
    }

    /// Expands the parts of a word and adds them to `fields`.
    pub(super) fn expand_into<'a>(
        &'a mut self,
        word: &'a [Part],
        fields: &'a mut Fields,
        place: Place,
    ) -> Boxed<'a, Result<(), Flow>> {
        Box::pin(async move {
            if word.is_empty() && place == Place::Quoted {
                fields.push_quoted("");
            }
            for part in word {
                match part {
                    Part::Literal(text) if place == Place::Word => fields.push_literal(text),
                    Part::Literal(text) => fields.push(text, place),
                    Part::Quoted(text) => fields.push_quoted(text),
                    Part::DoubleQuoted(parts) => self.expand_into(parts, fields, Place::Quoted).await?,
                    Part::Home => fields.push_quoted(self.vars.value("HOME").unwrap_or("~")),
                    Part::Parameter(parameter) => boxed(|| self.expand_parameter(parameter, fields, place)).await?,
                    Part::Command(list) => fields.push(&boxed(|| self.substitute(list)).await?, place),
                    Part::Arithmetic(expression) => fields.push(&self.arithmetic(expression).await?.to_string(), place),
                    Part::Process { is_input, list } => fields.push_quoted(&self.substitute_process(list, *is_input)),
                }
            }
            Ok(())
        })
    }

    /// Runs commands and returns their output without trailing newlines.
    async fn substitute(&mut self, list: &List) -> Result<String, Flow> {
        let (sink, status) = (Rc::default(), self.status);
        let mut subshell = Box::new(self.subshell());
        subshell.fds.open(1, Stream::Sink(Rc::clone(&sink)));
        if !self.options.has(Options::INHERIT_ERREXIT) {
            subshell.options.switch(Options::ERREXIT, false);
        }
        let outcome = subshell.run_list(list).await;
        self.substitution_status = Some(self.join(subshell, outcome).await?);
        if !self.is_bash {
            self.status = status;
        }
        // The output ends when the background jobs have closed it too.
        scheduler::until(|| Rc::strong_count(&sink) == 1 || self.interruption().is_some()).await;
        Ok(bytes::decode(&sink.take()).trim_end_matches('\n').to_owned())
    }
}

/// Quotes a value so that the shell reads it back as one word.
pub(super) fn quoted(value: &str) -> String {
    format!("'{}'", value.replace('\'', "'\\''"))
}

/// Like [`quoted`], but leaves a value without special characters as it is.
pub(super) fn quoted_if_needed(value: &str) -> String {
    let is_plain =
        !value.is_empty() && value.chars().all(|letter| letter.is_alphanumeric() || "_-+=/.,:@%".contains(letter));
    if is_plain { value.to_owned() } else { quoted(value) }
}
