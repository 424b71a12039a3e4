//! `husk compile` with the real binary.

use std::fs;

use crate::device::Said;
use crate::husk::command;

#[test]
fn module_is_cross_compiled() {
    let folder = tempfile::tempdir().expect("a directory");
    let path = |name: &str| folder.path().join(name);
    let compile = |words: &str| {
        Said::of(command().current_dir(path(".")).arg("compile").args(words.split(' ')).output().expect("husk starts"))
    };
    let module = wat::parse_str(r#"(module (func (export "_start")))"#).expect("a module");
    fs::write(path("app.wasm"), &module).expect("written");
    fs::write(path("text.wasm"), "no module").expect("written");
    // Native code is specific to a major version of Wasmtime, which bundles record.
    let (_, version) = include_str!("../../../Cargo.lock").split_once("\"wasmtime\"\nversion = \"").expect("locked");
    let (engine, _) = version.split_once('.').expect("a version");
    for (asked, target) in [("aarch64", "aarch64"), ("riscv64", "riscv64"), ("armv7", "pulley32")] {
        let said = compile(&format!("app.wasm --target {asked}")).ok();
        assert!(said.trim_end().ends_with(&format!("of code for {target}, engine {engine}")), "{said}");
        let code = fs::read(path(&format!("app.{target}.cwasm"))).expect("written");
        assert!(code.starts_with(b"\x7fELF") && String::from_utf8_lossy(&code).contains(target), "{target}");
    }
    compile("app.wasm --target aarch64 --metering epochs -o epochs").ok();
    assert!(fs::read(path("epochs")).expect("written") != fs::read(path("app.aarch64.cwasm")).expect("written"));
    for (words, wanted) in [
        ("app.wasm --target sparc", "unknown target `sparc`"),
        ("text.wasm --target aarch64", "text.wasm: "),
        ("app.wasm --target aarch64 -o app.wasm", "the output would overwrite the module"),
    ] {
        let said = compile(words);
        assert!(said.code == 2 && said.err.contains(wanted), "{words}: {said:?}");
    }
    assert_eq!(fs::read(path("app.wasm")).expect("there"), module);
}
