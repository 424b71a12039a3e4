//! Finds the tests that claim to cover a conformance row, a requirement in `docs/dev/rows.tsv`: those with a tag (a `spec:`
//! comment with the row's ID) above them, and those named `edge_NN_…`.
//!
//! The scanner is line-based, which suffices because `cargo xtask test` enforces rustfmt. If it misreads a file, it
//! produces a test name that never ran, which is an error rather than a false claim.

/// A test that claims rows.
#[derive(Debug, PartialEq)]
pub(crate) struct Claim {
    pub(crate) rows: Vec<String>,
    /// Path of the test within its file, such as `tests::name`.
    pub(crate) test: String,
    pub(crate) line: usize,
}

/// An invalid claim and the reason.
#[derive(Debug, PartialEq)]
pub(crate) struct InvalidClaim {
    pub(crate) line: usize,
    pub(crate) reason: String,
}

/// Returns the valid and the invalid claims in one file.
pub(crate) fn scan(text: &str) -> (Vec<Claim>, Vec<InvalidClaim>) {
    let mut scanner = Scanner::default();
    for (index, line) in text.lines().enumerate() {
        scanner.line(index + 1, line);
    }
    scanner.reject_pending("the tag is at the end of the file");
    (scanner.claims, scanner.invalid_claims)
}

#[derive(Default)]
struct Scanner {
    claims: Vec<Claim>,
    invalid_claims: Vec<InvalidClaim>,
    /// Indentation and name of each open inline module.
    modules: Vec<(usize, String)>,
    preamble: Preamble,
}

/// The tags and attributes that precede a function.
#[derive(Default)]
struct Preamble {
    /// Line of the first tag.
    tag: Option<usize>,
    rows: Vec<String>,
    invalid_id: Option<String>,
    is_test: bool,
    ignored: bool,
    /// Number of unclosed brackets in a multi-line attribute.
    open: usize,
}

impl Scanner {
    fn line(&mut self, number: usize, line: &str) {
        let code = line.trim_start();
        let indent = line.len() - code.len();
        if self.preamble.open > 0 || code.starts_with("#[") {
            return self.preamble.attribute(code);
        }
        if let Some(tag) = code.strip_prefix("// spec:") {
            return self.preamble.tag(number, tag);
        }
        if code.starts_with("//") {
            return;
        }
        if let Some(name) = function(code) {
            return self.function(number, name);
        }
        self.reject_pending("no test follows the tag");
        if let Some(name) = inline_module(code) {
            self.modules.push((indent, name.to_owned()));
        } else if code == "}" {
            self.modules.retain(|(open, _)| *open < indent);
        }
    }

    fn function(&mut self, number: usize, name: &str) {
        let mut preamble = std::mem::take(&mut self.preamble);
        preamble.rows.extend(edge_case(name).filter(|_| preamble.is_test));
        let reason = match preamble.tag {
            _ if preamble.ignored && !preamble.rows.is_empty() => "the test is ignored".to_owned(),
            Some(_) if preamble.invalid_id.is_some() => {
                format!("{:?} is not a valid row ID; write `// spec: ID, ID`", preamble.invalid_id.unwrap_or_default())
            }
            Some(_) if !preamble.is_test => format!("{name} is not a test, or its attribute is above the tag"),
            _ if preamble.rows.is_empty() => return,
            _ => {
                let modules = self.modules.iter().map(|(_, module)| &**module);
                let test = modules.chain([name]).collect::<Vec<_>>().join("::");
                return self.claims.push(Claim { rows: preamble.rows, test, line: number });
            }
        };
        self.invalid_claims.push(InvalidClaim { line: preamble.tag.unwrap_or(number), reason });
    }

    /// Rejects any pending tag, because it is not followed by a function.
    fn reject_pending(&mut self, reason: &str) {
        let preamble = std::mem::take(&mut self.preamble);
        self.invalid_claims.extend(preamble.tag.map(|line| InvalidClaim { line, reason: reason.to_owned() }));
    }
}

impl Preamble {
    fn tag(&mut self, number: usize, tag: &str) {
        self.tag.get_or_insert(number);
        for word in tag.split([',', ' ']).filter(|word| !word.is_empty()) {
            if is_row(word) {
                self.rows.push(word.to_owned());
            } else {
                self.invalid_id = Some(word.to_owned());
            }
        }
        if self.rows.is_empty() && self.invalid_id.is_none() {
            self.invalid_id = Some(String::new());
        }
    }

    /// Processes a line of an attribute. An ignored test cannot earn a row, so `#[ignore]` is detected here.
    fn attribute(&mut self, code: &str) {
        self.is_test |= code.starts_with("#[test]") || code.starts_with("#[tokio::test");
        self.ignored |= code.starts_with("#[ignore") || (code.starts_with("#[cfg_attr") && code.contains("ignore"));
        let open = self.open + code.matches('[').count();
        self.open = open.saturating_sub(code.matches(']').count());
    }
}

/// Returns whether `word` is a row ID such as `INIT-03`.
fn is_row(word: &str) -> bool {
    word.split_once('-').is_some_and(|(area, number)| {
        !area.is_empty()
            && area.chars().all(|c| c.is_ascii_uppercase())
            && number.len() == 2
            && number.chars().all(|c| c.is_ascii_digit())
    })
}

/// Returns the row that a test's name claims: `EDGE-07` for `edge_07_startup_…`.
fn edge_case(name: &str) -> Option<String> {
    let (number, _) = name.strip_prefix("edge_")?.split_once('_')?;
    Some(format!("EDGE-{number}")).filter(|row| is_row(row))
}

/// Returns the name of the function that starts on this line.
fn function(code: &str) -> Option<&str> {
    const QUALIFIERS: [&str; 4] = ["pub ", "pub(crate) ", "async ", "const "];
    let code = QUALIFIERS.iter().fold(code, |code, word| code.strip_prefix(word).unwrap_or(code));
    code.strip_prefix("fn ")?.split(['(', '<']).next()
}

/// Returns the name of the inline module that starts on this line.
fn inline_module(code: &str) -> Option<&str> {
    let code = code.strip_prefix("pub ").or(code.strip_prefix("pub(crate) ")).unwrap_or(code);
    code.strip_prefix("mod ")?.strip_suffix('{').map(str::trim)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claims(text: &str) -> Vec<(String, String)> {
        let (claims, invalid_claims) = scan(text);
        assert_eq!(invalid_claims, []);
        claims.into_iter().map(|claim| (claim.rows.join(" "), claim.test)).collect()
    }

    fn invalid_claims(text: &str) -> Vec<(usize, String)> {
        let (claims, invalid_claims) = scan(text);
        assert_eq!(claims, []);
        invalid_claims.into_iter().map(|stray| (stray.line, stray.reason)).collect()
    }

    fn claim(rows: &str, test: &str) -> (String, String) {
        (rows.to_owned(), test.to_owned())
    }

    #[test]
    fn tags_are_found_across_comments_and_attributes() {
        let text = "// spec: INIT-01, INIT-02\n#[test]\nfn a() {\n}\n\n\
                    // spec: POD-01\n/// Words.\n// spec: POD-02\n#[tokio::test(flavor = \"multi_thread\")]\n\
                    #[allow(\n    dead_code,\n)]\nasync fn b() {}\n";
        assert_eq!(claims(text), [claim("INIT-01 INIT-02", "a"), claim("POD-01 POD-02", "b")]);
    }

    #[test]
    fn test_name_includes_enclosing_modules() {
        let text = "mod tests {\n    mod inner {\n        // spec: POD-01\n        #[test]\n        fn a() {\n        }\n    }\n\n\
                    \x20   // spec: POD-02\n    #[test]\n    fn b() {}\n}\n\n// spec: POD-03\n#[test]\nfn c() {}\n";
        assert_eq!(
            claims(text),
            [claim("POD-01", "tests::inner::a"), claim("POD-02", "tests::b"), claim("POD-03", "c")]
        );
    }

    #[test]
    fn edge_case_tests_claim_rows_by_name() {
        assert_eq!(claims("#[test]\nfn edge_07_x() {}\nfn edge_08_helper() {}\n"), [claim("EDGE-07", "edge_07_x")]);
        assert_eq!(claims("// spec: POD-01\n#[test]\nfn edge_36_x() {}\n"), [claim("POD-01 EDGE-36", "edge_36_x")]);
    }

    #[test]
    fn ignored_test_claims_nothing() {
        let ignored = || vec![(1, "the test is ignored".to_owned())];
        assert_eq!(invalid_claims("// spec: POD-01\n#[test]\n#[ignore]\nfn a() {}\n"), ignored());
        assert_eq!(invalid_claims("// spec: POD-01\n#[ignore = \"slow\"]\n#[test]\nfn a() {}\n"), ignored());
        assert_eq!(invalid_claims("// spec: POD-01\n#[test]\n#[cfg_attr(not(slow), ignore)]\nfn a() {}\n"), ignored());
        assert_eq!(invalid_claims("#[test]\n#[ignore]\nfn edge_01_a() {}\n"), [(3, "the test is ignored".to_owned())]);
    }

    #[test]
    fn tags_above_anything_else_are_errors() {
        for text in ["// spec: POD-01\nfn a() {}\n", "#[test]\n\n// spec: POD-01\nfn a() {}\n"] {
            assert!(invalid_claims(text)[0].1.starts_with("a is not a test"), "{text}");
        }
        for text in ["// spec: POD-01\n", "// spec: POD-01\n\n#[test]\nfn a() {}\n", "// spec: POD-01\nmacro!();\n"] {
            assert_eq!(invalid_claims(text)[0].0, 1, "{text}");
        }
        for text in ["// spec: POD-1\n#[test]\nfn a() {}\n", "// spec:\n#[test]\nfn a() {}\n"] {
            assert!(invalid_claims(text)[0].1.contains("is not a valid row ID"), "{text}");
        }
    }
}
