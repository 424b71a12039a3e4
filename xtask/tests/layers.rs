//! No crate has an import cycle between its top-level modules. Those of the engine and of init also have a fixed order.
//!
//! The sources are read as tokens, so paths in `use` trees, in expressions and in macros all count, under every `cfg`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use proc_macro2::{Delimiter, TokenStream, TokenTree};

/// The modules of `husk-engine`, from top to bottom.
const ENGINE: &str = "preflight engine instance host code limits error spec";
/// The parts of the engine's `host`, from top to bottom. Only `linker` can name the whole state in `guest`.
const HOST: &str = "linker guest wasi clocks preview1 fs sockets http dialer mailbox lifecycle config_store logging random peripherals \
                    buffers net stdio p3 signal wall_clock abi";
/// The modules of `husk-init`, from top to bottom.
const INIT: &str = "supervise console selftest provision update network storage time system settings journal paths";

/// The directories that hold all crates.
const CRATE_DIRS: [&str; 8] = ["benchmarks", "boards", "examples", "guest-sdk", "images", "runtime", "tests", "xtask"];

/// A path below the crate's root.
type ModulePath = Vec<String>;

/// One path of a `use` tree, and the name that it gets.
struct Leaf {
    path: ModulePath,
    name: String,
}

/// A path that a module refers to.
struct Import {
    file: PathBuf,
    from: ModulePath,
    to: ModulePath,
}

#[test]
fn no_crate_has_an_import_cycle() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let crates: Vec<PathBuf> = CRATE_DIRS.iter().flat_map(|dir| crates_in(&root.join(dir))).collect();
    assert!(crates.contains(&root.join("runtime/cluster")) && crates.contains(&root.join("boards/mcu/agent")));

    let mut found = Vec::new();
    for sources in crates.iter().map(|dir| dir.join("src")) {
        found.extend(cycles(&sources).iter().map(|import| format!("{}/{import}", sources.display())));
    }
    assert!(found.is_empty(), "these imports form cycles:\n{}", found.join("\n"));
}

#[test]
fn cycle_is_followed_through_the_root() {
    let root = "pub use a::{Item, Other as Renamed}; pub mod nested { pub use crate::a::Hidden; }";
    let check = |last| {
        let files = [("lib.rs", root), ("a.rs", "use crate::b;"), ("b.rs", "use crate::c;"), ("c.rs", last)];
        cycles(write_example(&files).path())
    };

    for last in ["use crate::a;", "use crate::Item;", "use crate::Renamed;", "fn f() { crate::nested::Hidden::g() }"] {
        assert_eq!(check(last), ["a.rs: `a` imports `b`", "b.rs: `b` imports `c`", "c.rs: `c` imports `a`"], "{last}");
    }
    assert_eq!(check("use crate::c::Own; mod tests { use crate::a; }"), [""; 0]);
}

#[test]
fn engine_imports_point_down() {
    assert_layers("runtime/engine/src", &[], ENGINE);
}

#[test]
fn host_imports_point_down() {
    assert_layers("runtime/engine/src", &["host"], HOST);
}

#[test]
fn init_imports_point_down() {
    assert_layers("runtime/init/src", &[], INIT);
}

#[test]
fn cycle_is_detected_in_every_form() {
    let closing_imports = [
        ("low.rs", "use crate::high::Item;"),
        ("low.rs", "use crate::{low::Own, high::{self, Item as _}};"),
        ("low.rs", "fn f() { crate::high::f::<u8>() }"),
        ("low.rs", "fn f() -> Vec<super::high::Item> {}"),
        ("low.rs", "struct S { field: crate::high::Item }"),
        ("low.rs", "mod inner { use super::super::high::Item; }"),
        ("low.rs", "macro_rules! m { () => { $crate::high::f() } }"),
        ("low/mod.rs", "use self::super::high::Item;"),
        ("low/inner.rs", "#[cfg(windows)] use super::{super::high::Item};"),
    ];
    for (file, source) in closing_imports {
        let found = check_example(&[("high.rs", "use crate::low::Own;"), (file, source)]);
        assert_eq!(found, [format!("{file}: `low` imports `high`, which is above it")], "{source}");
    }
}

#[test]
fn root_cannot_hide_an_import() {
    for source in ["use crate::Item;", "use super::*;", "use crate as root;", "use crate::{self as root};"] {
        let found = check_example(&[("lib.rs", "pub use high::Item;"), ("low.rs", source)]);
        assert!(matches!(&found[..], [message] if message.contains("defines the item")), "{source}: {found:?}");
    }
}

#[test]
fn new_module_needs_a_layer() {
    assert_eq!(check_example(&[("new.rs", "")]), ["new.rs: `new` has no layer; add it to xtask/tests/layers.rs"]);
}

#[test]
fn downward_imports_and_comments_pass() {
    let low = "/// [`crate::high::Item`]\npub(crate) const A: &str = \"crate::high\"; mod tests { use super::*; }";
    assert_eq!(check_example(&[("high.rs", "use super::low::{self, A};"), ("low.rs", low)]), [""; 0]);
}

fn assert_layers(sources: &str, parent: &[&str], layers: &str) {
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(sources);
    for layer in layers.split_whitespace() {
        assert!(sources.join(parent.join("/")).join(layer).with_extension("rs").is_file(), "`{layer}` does not exist");
    }

    let found = violations(&sources, parent, layers);
    assert!(found.is_empty(), "{}", found.join("\n"));
}

/// Checks a crate whose layers are `high` and `low`.
fn check_example(files: &[(&str, &str)]) -> Vec<String> {
    violations(write_example(files).path(), &[], "high low")
}

fn write_example(files: &[(&str, &str)]) -> tempfile::TempDir {
    let sources = tempfile::tempdir().expect("temp dir");
    for (file, source) in files {
        let path = sources.path().join(file);
        fs::create_dir_all(path.parent().expect("a directory")).expect("the directory is writable");
        fs::write(path, source).expect("the directory is writable");
    }
    sources
}

/// Returns the directories of the crates in or below `dir`.
fn crates_in(dir: &Path) -> Vec<PathBuf> {
    let is_crate = dir.join("Cargo.toml").is_file() && dir.join("src").is_dir();
    let mut crates = Vec::from_iter(is_crate.then(|| dir.to_owned()));

    for entry in dir.read_dir().into_iter().flatten().flatten() {
        let is_skipped = ["fixtures", "node_modules", "src", "target"].iter().any(|name| entry.file_name() == *name);
        if !is_skipped && entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            crates.extend(crates_in(&entry.path()));
        }
    }
    crates
}

/// Returns a message for each import between top-level modules that lies on a cycle. Tests are exempt.
fn cycles(sources: &Path) -> Vec<String> {
    let mut imports = read_imports(sources, Path::new(""));
    imports.retain(|import| !module_of(&import.file).is_empty());
    let modules: BTreeSet<&String> = imports.iter().map(|import| &import.from[0]).collect();

    let mut exports = BTreeMap::new();
    for root in ["lib.rs", "main.rs"].iter().flat_map(|file| fs::read_to_string(sources.join(file))) {
        read_exports(root.parse().expect("the file is Rust"), &[], &mut exports);
    }

    let mut edges = BTreeMap::new();
    for Import { file, from, to } in &imports {
        let exported = (1..=to.len()).find_map(|length| exports.get(&to[..length])?.first());
        let imported = to.first().filter(|name| modules.contains(name)).or(exported);

        let is_exempt = from.iter().any(|name| name.ends_with("tests"));
        if let Some(imported) = imported.filter(|imported| !is_exempt && **imported != from[0]) {
            edges.insert((&from[0], imported), file);
        }
    }

    let mut found = Vec::new();
    for (&(importer, imported), file) in &edges {
        let mut reached = BTreeSet::new();
        let mut pending = vec![imported];
        while let Some(module) = pending.pop() {
            pending.extend(edges.keys().filter(|edge| edge.0 == module && reached.insert(edge.1)).map(|edge| edge.1));
        }
        if reached.contains(importer) {
            found.push(format!("{}: `{importer}` imports `{imported}`", file.display()));
        }
    }
    found
}

/// Maps each name that a `use` in the crate's root file introduces to the path that it stands for.
fn read_exports(tokens: TokenStream, module: &[String], exports: &mut BTreeMap<ModulePath, ModulePath>) {
    let tokens = Vec::from_iter(tokens);
    for (at, token) in tokens.iter().enumerate() {
        match (&tokens[..at], token) {
            ([.., TokenTree::Ident(keyword), TokenTree::Ident(name)], TokenTree::Group(body)) if keyword == "mod" => {
                read_exports(body.stream(), &[module, &[name.to_string()]].concat(), exports);
            }
            (_, TokenTree::Group(group)) => read_exports(group.stream(), module, exports),
            (_, TokenTree::Ident(keyword)) if keyword == "use" => {
                let mut leaves = Vec::new();
                read_tree(&tokens[at + 1..], module.to_vec(), &mut leaves);
                exports.extend(leaves.into_iter().map(|Leaf { path, name }| ([module, &[name]].concat(), path)));
            }
            _ => {}
        }
    }
}

/// Returns a message for each import between the children of `parent` that does not point down in `layers`.
fn violations(sources: &Path, parent: &[&str], layers: &str) -> Vec<String> {
    let depth = |name: &str| layers.split_whitespace().position(|layer| layer == name);
    let is_inside = |path: &ModulePath| path.iter().take(parent.len()).eq(parent);

    let mut found = Vec::new();
    for Import { file, from, to } in read_imports(sources, Path::new("")) {
        let is_checked = is_inside(&from) && is_inside(&to);
        let Some(importer) = from.get(parent.len()).filter(|_| is_checked) else { continue };
        let imported = to.get(parent.len()).map_or("", String::as_str);

        let problem = match (depth(importer), depth(imported)) {
            (None, _) => format!("`{importer}` has no layer; add it to xtask/tests/layers.rs"),
            (_, None) => format!("`crate::{}` is in no layer; name the module that defines the item", to.join("::")),
            (Some(own), Some(other)) if other < own => format!("`{importer}` imports `{imported}`, which is above it"),
            _ => continue,
        };
        found.push(format!("{}: {problem}", file.display()));
    }

    found.sort();
    found.dedup();
    found
}

/// Returns the imports of the files below `dir`. Each file also counts as importing itself.
fn read_imports(sources: &Path, dir: &Path) -> Vec<Import> {
    let mut imports = Vec::new();
    for entry in sources.join(dir).read_dir().expect("the sources are readable") {
        let file = dir.join(entry.expect("the sources are readable").file_name());
        if sources.join(&file).is_dir() {
            imports.extend(read_imports(sources, &file));
        } else if file.extension().is_some_and(|extension| extension == "rs") {
            let source = fs::read_to_string(sources.join(&file)).expect("the sources are readable");
            let module = module_of(&file);
            scan(source.parse().expect("the file is Rust"), &file, &module, &mut imports);
            imports.push(Import { file, from: module.clone(), to: module });
        }
    }
    imports
}

/// Returns the module in a file. `absent.rs` replaces its directory's module in builds without a feature.
fn module_of(file: &Path) -> ModulePath {
    let mut module: ModulePath = file.with_extension("").iter().map(|name| name.to_string_lossy().into()).collect();
    module.pop_if(|name| matches!(name.as_str(), "lib" | "main" | "mod" | "absent"));
    module
}

/// Collects the paths that start with `crate`, `super` or `self`. No other path can leave a module.
fn scan(tokens: TokenStream, file: &Path, module: &ModulePath, imports: &mut Vec<Import>) {
    let tokens = Vec::from_iter(tokens);
    let mut rest = &tokens[..];
    while let [first, after @ ..] = rest {
        rest = match (first, after) {
            (TokenTree::Ident(keyword), [TokenTree::Ident(name), TokenTree::Group(body), after @ ..])
                if keyword == "mod" =>
            {
                scan(body.stream(), file, &[&module[..], &[name.to_string()]].concat(), imports);
                after
            }
            (TokenTree::Group(group), _) => {
                scan(group.stream(), file, module, imports);
                after
            }
            _ if starts_path(rest) => {
                let mut paths = Vec::new();
                let after = read_tree(rest, module.clone(), &mut paths);
                imports.extend(paths.into_iter().map(|Leaf { path: to, .. }| Import {
                    file: file.into(),
                    from: module.clone(),
                    to,
                }));
                after
            }
            _ => after,
        };
    }
}

fn starts_path(tokens: &[TokenTree]) -> bool {
    let [TokenTree::Ident(first), after @ ..] = tokens else { return false };
    let is_renamed = matches!(after.first(), Some(TokenTree::Ident(word)) if word == "as");

    match first.to_string().as_str() {
        "crate" | "super" => is_renamed || strip_separator(after).is_some(),
        "self" => strip_separator(after).is_some(),
        _ => false,
    }
}

/// Resolves a path or a `use` tree relative to `base`, and returns the tokens that follow it.
fn read_tree<'a>(tokens: &'a [TokenTree], mut base: ModulePath, paths: &mut Vec<Leaf>) -> &'a [TokenTree] {
    match tokens {
        [TokenTree::Ident(segment), after @ ..] => {
            match segment.to_string().as_str() {
                "crate" => base.clear(),
                "super" => drop(base.pop()),
                "self" => {}
                name => base.push(name.into()),
            }
            if let Some(more) = strip_separator(after) {
                return read_tree(more, base, paths);
            }
            let name = match after {
                [TokenTree::Ident(keyword), name, ..] if keyword == "as" => name.to_string(),
                _ => base.last().cloned().unwrap_or_default(),
            };
            paths.push(Leaf { path: base, name });
            after
        }
        [TokenTree::Group(list), after @ ..] if list.delimiter() == Delimiter::Brace => {
            let list = Vec::from_iter(list.stream());
            for branch in list.split(|token| is_punct(token, ',')).filter(|branch| !branch.is_empty()) {
                read_tree(branch, base.clone(), paths);
            }
            after
        }
        // A glob or generic arguments.
        _ => {
            paths.push(Leaf { path: base, name: "*".into() });
            tokens
        }
    }
}

/// Returns the tokens after a leading `::`.
fn strip_separator(tokens: &[TokenTree]) -> Option<&[TokenTree]> {
    let (separator, after) = tokens.split_first_chunk::<2>()?;
    separator.iter().all(|token| is_punct(token, ':')).then_some(after)
}

fn is_punct(token: &TokenTree, character: char) -> bool {
    matches!(token, TokenTree::Punct(punct) if punct.as_char() == character)
}
