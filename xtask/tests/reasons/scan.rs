//! Finds the CamelCase string literals of the product. The sources are read as tokens, so every `cfg` counts.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use proc_macro2::{TokenStream, TokenTree};

use super::others::SKIPPED;

/// The directories that hold the product's crates.
const PARENTS: [&str; 2] = ["boards/mcu", "runtime"];

/// The character that stands for a placeholder of a format string, as in `OutOf…`.
const PLACEHOLDER: &str = "…";

/// The literals and names in the sources that have been read.
#[derive(Default)]
pub(super) struct Scan {
    literals: Vec<Literal>,
    /// All identifiers, except where a constant is defined.
    used_names: BTreeSet<String>,
}

/// A CamelCase literal that the code could report.
struct Literal {
    word: String,
    file: PathBuf,
    /// The name of the constant that the literal defines.
    constant: Option<String>,
}

impl Scan {
    /// Reads all crates of the product, without their tests and the modules in [`SKIPPED`].
    pub(super) fn from_product(repository: &Path) -> Self {
        let mut scan = Self::default();
        for parent in PARENTS {
            for package in children(repository, Path::new(parent)) {
                scan.read_path(repository, &package.join("src"));
            }
        }
        scan
    }

    /// Returns each word with a file that has it. A constant that nothing uses does not count.
    pub(super) fn into_words(self) -> BTreeMap<String, PathBuf> {
        let mut words = BTreeMap::new();
        for Literal { word, file, constant } in self.literals {
            if constant.is_none_or(|name| self.used_names.contains(&name)) {
                words.insert(word, file);
            }
        }
        words
    }

    /// Reads a part of `file`, without its test modules and the patterns of `matches!`.
    pub(super) fn read_tokens(&mut self, tokens: TokenStream, file: &Path) {
        let tokens = Vec::from_iter(tokens);
        for (at, token) in tokens.iter().enumerate() {
            let before = &tokens[..at];
            match token {
                TokenTree::Group(group) if !precedes_ignored_group(before) => self.read_tokens(group.stream(), file),
                TokenTree::Ident(name) if !before.last().is_some_and(|last| is_ident(last, "const")) => {
                    self.used_names.insert(name.to_string());
                }
                TokenTree::Literal(literal) if !is_compared(before, tokens.get(at + 1)) => {
                    if let Some(word) = camel_case_word(&literal.to_string()) {
                        self.literals.push(Literal { word, file: file.to_owned(), constant: defined_constant(before) });
                    }
                }
                _ => {}
            }
        }
    }

    /// Reads a file or a directory. `path` is relative to the repository.
    fn read_path(&mut self, repository: &Path, path: &Path) {
        let module = path.with_extension("");
        let is_skipped = SKIPPED.iter().any(|skipped| module == Path::new(skipped));
        if is_skipped || module.to_string_lossy().ends_with("tests") {
            return;
        }

        if path.extension().is_some_and(|extension| extension == "rs") {
            let source = fs::read_to_string(repository.join(path)).expect("the sources are readable");
            self.read_tokens(source.parse().expect("the file is Rust"), path);
        }
        for child in children(repository, path) {
            self.read_path(repository, &child);
        }
    }
}

/// Returns the entries of a directory, relative to the repository, or none if the path is not a directory.
fn children(repository: &Path, dir: &Path) -> Vec<PathBuf> {
    let Ok(entries) = repository.join(dir).read_dir() else { return Vec::new() };
    entries.map(|entry| dir.join(entry.expect("the sources are readable").file_name())).collect()
}

/// Returns the content of a string literal if it is one CamelCase word, apart from placeholders.
fn camel_case_word(literal: &str) -> Option<String> {
    let content = literal.strip_prefix('"')?.strip_suffix('"')?;
    let parts = Vec::from_iter(content.split(['{', '}']).step_by(2));

    let letters = parts.concat();
    let is_camel_case = letters.starts_with(|first: char| first.is_ascii_uppercase())
        && letters.bytes().all(|byte| byte.is_ascii_alphanumeric())
        && letters.bytes().any(|byte| byte.is_ascii_lowercase());
    is_camel_case.then(|| parts.join(PLACEHOLDER))
}

/// Returns whether the tokens end with `mod tests` or `matches!`.
fn precedes_ignored_group(before: &[TokenTree]) -> bool {
    let [.., first, second] = before else { return false };
    let is_test_module = is_ident(first, "mod") && second.to_string().ends_with("tests");
    is_test_module || (is_ident(first, "matches") && is_punct(second, "!"))
}

/// Returns whether the literal between these tokens is a pattern, or an operand of `==` or `!=`.
fn is_compared(before: &[TokenTree], next: Option<&TokenTree>) -> bool {
    let follows_operator = matches!(before, [.., first, second] if is_punct(first, "=!") && is_punct(second, "="));
    follows_operator || next.is_some_and(|next| is_punct(next, "=|"))
}

/// Returns the name if the tokens end with `const NAME: &str =`.
fn defined_constant(before: &[TokenTree]) -> Option<String> {
    let [.., keyword, name, _, _, kind, _] = before else { return None };
    (is_ident(keyword, "const") && is_ident(kind, "str")).then(|| name.to_string())
}

fn is_ident(token: &TokenTree, name: &str) -> bool {
    matches!(token, TokenTree::Ident(ident) if ident == name)
}

/// Returns whether the token is one of these punctuation characters.
fn is_punct(token: &TokenTree, characters: &str) -> bool {
    matches!(token, TokenTree::Punct(punct) if characters.contains(punct.as_char()))
}
