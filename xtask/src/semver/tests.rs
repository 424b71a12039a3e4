//! Runs rustdoc on two versions of a small workspace and compares them.

use std::fs;

use super::extract::Coverage;
use super::promised;
use super::rustdoc::Crates;
use super::snapshot::Snapshot;
use crate::run::{cargo, output};

/// Runs rustdoc on the crate `husk-top` and on its dependency `husk-base`.
fn document(top: &str, base: &str) -> Crates {
    let directory = tempfile::tempdir().expect("a directory");
    let root = directory.path();
    let manifest = root.join("Cargo.toml");
    fs::write(&manifest, "[workspace]\nresolver = '3'\nmembers = ['top', 'base']").expect("written");
    for (name, source, dependencies) in [("top", top, "husk-base.path = '../base'"), ("base", base, "")] {
        let package = format!("[package]\nname = 'husk-{name}'\nedition = '2024'\n[dependencies]\n{dependencies}");
        fs::create_dir_all(root.join(name).join("src")).expect("created");
        fs::write(root.join(name).join("Cargo.toml"), package).expect("written");
        fs::write(root.join(name).join("src/lib.rs"), source).expect("written");
    }

    // Programs are skipped, so rustdoc does not see this error.
    fs::create_dir(root.join("top/examples")).expect("created");
    fs::write(root.join("top/examples/program.rs"), "not Rust").expect("written");
    output(cargo().args(["generate-lockfile", "--offline", "--manifest-path"]).arg(&manifest)).expect("locked");

    let packages = super::rustdoc::libraries(&manifest, root).expect("listed");
    let mut crates = Crates::default();
    crates.document(&manifest, &root.join("target"), &["--workspace", "--examples"], &packages).expect("documented");
    crates
}

/// Returns all signatures of the two crates, including the hidden ones, after storing them as text.
fn snapshot(top: &str, base: &str) -> Snapshot {
    let snapshot = super::extract::snapshot(&document(top, base), Coverage::All).expect("extracted");

    let directory = tempfile::tempdir().expect("a directory");
    snapshot.write(directory.path()).expect("written");
    assert_eq!(Snapshot::read(directory.path(), &[]).expect("read"), snapshot);
    snapshot
}

#[test]
fn breaking_changes_are_reported() {
    // The released source, the changed source, and a part of the message.
    let cases = [
        ("pub fn f() {}", "", "lost `fn f()`"),
        ("pub fn f(_: u8) {}", "pub fn f(_: u16) {}", "changed `fn f(u8)` to `fn f(u16)`"),
        ("pub fn f() {}", "pub async fn f() {}", "to `fn f() (async)`"),
        ("pub const fn f() {}", "pub fn f() {}", "lost `const-fn f`"),
        ("pub fn f<T>(_: T) {}", "pub fn f<T: Send>(_: T) {}", "to `fn f(T0) where T0: Send`"),
        ("pub fn f(_: &str) {}", "pub fn f(_: &'static str) {}", "to `fn f(&'static str)`"),
        ("pub const C: u8 = 0;", "pub const C: i8 = 0;", "to `const C: i8`"),
        ("pub struct S { pub a: u8 }", "pub struct S { pub a: u8, pub b: u8 }", "to `all fields: plain(a, b)`"),
        ("pub struct S { pub a: u8 }", "pub struct S { pub a: u8, b: u8 }", "lost `all fields: plain(a)`"),
        ("pub struct S(pub u8);", "pub struct S(pub i8);", "to `field 0: i8`"),
        ("pub struct S(pub u8);", "pub struct N(pub u8); pub type S = N;", "lost `constructor S`"),
        ("pub enum E { A }", "pub enum E { A, B }", "to `all variants: A, B`"),
        ("pub enum E { A }", "#[non_exhaustive] pub enum E { A }", "lost `all variants: A`"),
        ("pub enum E { A { a: u8 } }", "pub enum E { A { a: u8, b: u8 } }", "to `all A.fields: struct(a, b)`"),
        ("#[derive(Clone)] pub struct S;", "pub struct S;", "lost `impl Clone`"),
        ("pub struct S(u8);", "pub struct S(std::rc::Rc<u8>);", "lost `impl Send`"),
        ("pub struct S; impl S { pub fn m(&self) {} }", "pub struct S; impl S { fn m(&self) {} }", "lost `fn m("),
        ("pub trait T {}", "pub trait T { fn m(&self); }", "to `all required: [m]`"),
        ("#[doc(hidden)] #[deprecated] pub type Old = u8;", "", "lost `type Old = u8`"),
        ("mod p { pub fn f() {} } pub use p::*;", "mod p { pub fn f() {} }", "lost `fn f()`"),
    ];
    let mut released = String::new();
    let mut changed = String::new();
    for (index, (before, after, _)) in cases.iter().enumerate() {
        released += &format!("pub mod case{index:02} {{ {before} }}\n");
        changed += &format!("pub mod case{index:02} {{ {after} }}\n");
    }

    let messages = snapshot(&released, "").missing_from(&snapshot(&changed, ""));

    for (index, (_, _, expected)) in cases.iter().enumerate() {
        let module = format!("husk_top::case{index:02}");
        let is_reported = messages.iter().any(|message| message.starts_with(&module) && message.contains(expected));
        assert!(is_reported, "{module}: no {expected:?} in {messages:#?}");
    }
}

#[test]
fn moves_aliases_and_additions_are_compatible() {
    let released = "
        #[derive(Clone)] pub struct Old<'a> { pub name: &'a str }
        impl<'a> Old<'a> { pub fn copy<T: Send>(&self, a: T) -> Old<'a> { self.clone() } }
        pub mod kinds { pub enum Kind { A, B } pub fn parse(_: &str) -> Result<Kind, u8> { Err(0) } }
        pub fn convert(_: Old<'_>) -> Option<kinds::Kind> { None }
        #[non_exhaustive] pub enum Open { A }
        pub struct Private { pub a: u8, b: u8 }
        pub mod internal { pub fn unstable() {} }
        pub fn serve() -> Result<std::convert::Infallible, u8> { Err(0) }
        pub trait Hook { fn run(&self); }";
    let base = "
        mod inner { #[derive(Clone, Debug)] pub struct New<'b> { pub name: &'b str } }
        pub use inner::New;
        impl New<'_> { pub fn copy<U>(&self, b: U) -> Self where U: Send { self.clone() } pub fn added() {} }
        pub type Outcome<T, E = u8> = Result<T, E>;
        pub mod sorts { pub enum Kind { B, A } pub fn parse(_: &str) -> crate::Outcome<Kind> { Err(0) } }";
    let top = "
        mod compat {
            #[doc(hidden)] #[deprecated] pub type Old<'a> = husk_base::New<'a>;
            #[doc(hidden)] #[deprecated] pub use husk_base::sorts as kinds;
        }
        #[doc(hidden)] pub use compat::*;
        pub const fn convert(_: husk_base::New) -> Option<husk_base::sorts::Kind> { None }
        #[non_exhaustive] pub enum Open { A, B }
        pub struct Private { pub a: u8, pub c: u8, d: u8 }
        pub fn serve() -> Result<!, u8> { Err(0) }
        pub trait Hook { fn run(&self); fn provided(&self) {} }";
    let released = snapshot(released, "");

    assert_eq!(released.missing_from(&snapshot(top, base)), [""; 0]);

    // A moved type is still checked.
    let messages = released.missing_from(&snapshot(top, &base.replace("B, A", "B, A, C")));
    assert_eq!(messages, ["husk_top::kinds::Kind: changed `all variants: A, B` to `all variants: A, B, C`"]);
}

#[test]
fn new_hidden_items_are_not_recorded() {
    let top = "
        #[doc(hidden)] pub fn function() {}
        #[doc(hidden)] pub const CONSTANT: u8 = 0;
        #[doc(hidden)] #[macro_export] macro_rules! helper { () => {} }
        #[doc(hidden)] pub mod module { pub struct Nested; pub struct Exported; }
        pub use module::Exported;
        mod private { pub fn imported() {} }
        #[doc(hidden)] pub use private::*;
        #[doc(hidden)] pub trait Extension { type Output; }

        pub struct S { pub a: u8, #[doc(hidden)] pub b: u8 }
        impl S { pub fn shown() {} #[doc(hidden)] pub const fn method() {} }
        #[doc(hidden)] impl S { pub fn in_block() {} }
        impl Extension for S { type Output = u8; }
        impl From<module::Nested> for S { fn from(_: module::Nested) -> S { S { a: 0, b: 0 } } }
        impl From<Exported> for S { fn from(_: Exported) -> S { S { a: 0, b: 0 } } }

        pub struct Tuple(#[doc(hidden)] pub u8);
        pub enum E { A, #[doc(hidden)] B }
        pub trait Open { fn run(&self); #[doc(hidden)] fn provided(&self) {} }
        pub trait Sealed { #[doc(hidden)] fn required(&self); }";
    let recorded = promised(&document(top, "#![doc(hidden)] pub fn in_crate() {}"), &[]).expect("extracted");

    let without_hidden = "
        mod module { pub struct Exported; }
        pub use module::Exported;

        pub struct S { pub a: u8, b: u8 }
        impl S { pub fn shown() {} }
        impl From<Exported> for S { fn from(_: Exported) -> S { S { a: 0, b: 0 } } }

        pub struct Tuple(u8);
        #[non_exhaustive] pub enum E { A }
        pub trait Open { fn run(&self); }
        pub trait Sealed {}";
    let expected = snapshot(without_hidden, "");

    assert_eq!(recorded.missing_from(&expected), [""; 0]);
    assert_eq!(expected.missing_from(&recorded), ["husk_top::Sealed: lost `all required: []`"]);
}

#[test]
fn released_hidden_items_stay_recorded() {
    let released = "
        pub fn hidden_later() {}
        #[doc(hidden)] pub struct Old;
        impl Old { pub fn kept(&self) -> Old { Old } }";
    let base = "
        #![doc(hidden)]
        pub struct Moved;
        impl Moved { pub fn kept(&self) -> Moved { Moved } pub fn added() {} }";
    let top = "
        #[doc(hidden)] pub fn hidden_later() {}
        #[doc(hidden)] pub use husk_base::Moved as Old;";
    let released = [snapshot(released, "")];

    let recorded = promised(&document(top, base), &released).expect("extracted");

    assert_eq!(released[0].missing_from(&recorded), [""; 0]);
    assert_eq!(recorded.len(), released[0].len(), "{recorded:#?}");
}

#[test]
fn hidden_additions_can_break_released_types() {
    let recorded = promised(&document("pub enum E { A }", ""), &[]).expect("extracted");

    let messages = recorded.missing_from(&snapshot("pub enum E { A, #[doc(hidden)] B }", ""));

    assert_eq!(messages, ["husk_top::E: changed `all variants: A` to `all variants: A, B`"]);
}
