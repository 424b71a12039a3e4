//! Checks that the links of the manual, and the paths to its pages in all other files, lead somewhere.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use husk_test_support::husk::root;
use husk_tests::tutorial::anchor;

/// Returns the text files below a directory, without build output and the data of released fixtures.
fn text_files(dir: &Path) -> Vec<(PathBuf, String)> {
    let mut files = Vec::new();
    for entry in dir.read_dir().expect("a directory").flatten() {
        let path = entry.path();
        let is_excluded = [".git", ".venv", "node_modules", "target"].iter().any(|dir| path.ends_with(dir));
        let is_fixture = dir.ancestors().any(|dir| dir.ends_with("tests/fixtures")) && !path.ends_with("README.md");

        match entry.file_type().expect("a type") {
            _ if is_excluded => {}
            kind if kind.is_dir() => files.extend(text_files(&path)),
            _ if is_fixture => {}
            _ => files.extend(fs::read_to_string(&path).map(|text| (path, text))),
        }
    }
    files
}

/// Returns a Markdown page without its fenced code blocks.
fn prose(page: &str) -> String {
    page.split("```").step_by(2).collect()
}

/// Returns the anchors that GitHub gives the headings of a page.
fn anchors(page: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for heading in prose(page).lines().filter(|line| line.starts_with('#')) {
        let anchor = anchor(heading);

        let repetitions = (1..).map(|number| format!("{anchor}-{number}"));
        let unused = [anchor.clone()].into_iter().chain(repetitions).find(|anchor| !anchors.contains(anchor));
        anchors.extend(unused);
    }
    anchors
}

/// Returns the relative targets of the links and images of a Markdown page.
fn links(page: &str) -> Vec<String> {
    let without_code: String = prose(page).split('`').step_by(2).collect();
    let targets = without_code.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
    targets.filter(|target| !target.contains("://")).map(str::to_owned).collect()
}

/// Returns the paths below `docs/` that a text mentions, with their anchors. Parts of URLs do not count.
fn mentions(text: &str) -> Vec<&str> {
    let is_delimiter = |char: char| !char.is_alphanumeric() && !"/.-_#".contains(char);
    let lines = text.lines().filter(|line| line.contains("docs/"));
    let words = lines
        .flat_map(|line| line.split(is_delimiter))
        .map(|word| word.trim_start_matches(['.', '/']).trim_end_matches('.'));
    words.filter(|word| word.starts_with("docs/") && word.contains('.')).collect()
}

/// Returns whether a target exists. One without a path refers to `file` itself, and any other is relative to `base`.
fn resolves(target: &str, file: &Path, base: &Path) -> bool {
    let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
    let path = if path.is_empty() { file.to_owned() } else { base.join(path) };
    path.exists() && (anchor.is_empty() || fs::read_to_string(path).is_ok_and(|page| anchors(&page).contains(anchor)))
}

#[test]
fn links_and_paths_resolve() {
    let root = root();
    let mut broken = Vec::new();
    let mut checked = 0;

    for (file, text) in text_files(&root) {
        let is_page = file.extension().is_some_and(|extension| extension == "md");
        let dir = file.parent().expect("a directory");
        let links = if is_page { links(&text) } else { Vec::new() };

        let links = links.iter().map(|link| (link.as_str(), dir));
        for (target, base) in links.chain(mentions(&text).into_iter().map(|path| (path, root.as_path()))) {
            checked += 1;
            if !resolves(target, &file, base) {
                broken.push(format!("{}: {target}", file.display()));
            }
        }
    }

    assert!(broken.is_empty(), "these targets do not exist:\n{}", broken.join("\n"));
    assert!(checked > 500, "only {checked} targets were found");
}

#[test]
fn index_lists_every_page() {
    let docs = root().join("docs");
    let index = links(&fs::read_to_string(docs.join("README.md")).expect("the index"));

    for (file, _) in text_files(&docs) {
        let page = file.strip_prefix(&docs).expect("it is below").to_string_lossy().into_owned();
        assert!(!page.ends_with(".md") || page == "README.md" || index.contains(&page), "the index lacks {page}");
    }
}

#[test]
fn anchors_and_links_follow_markdown() {
    let page =
        "# `husk run`: a test\n```sh\n# comment [a](no.md)\n```\n## Again\n## Again\n[`b`](b.md#c) `[d](no.md)`\n";
    assert_eq!(anchors(page), ["husk-run-a-test", "again", "again-1"].map(String::from).into());
    assert_eq!(links(page), ["b.md#c"]);

    let text = "See docs/README.md. Not https://example.com/docs/a.html, but ../docs/README.md#start.";
    assert_eq!(mentions(text), ["docs/README.md", "docs/README.md#start"]);
}
