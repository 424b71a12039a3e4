//! `husk compile` with the real binary.

use std::fs;

use husk_test_support::husk::command;

use crate::cli::agent::CommandOutput;

#[test]
fn module_is_cross_compiled() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = |name: &str| directory.path().join(name);
    let compile = |args: &str| {
        CommandOutput::new(
            command().current_dir(path(".")).arg("compile").args(args.split(' ')).output().expect("husk starts"),
        )
    };
    let module = wat::parse_str(r#"(module (func (export "_start")))"#).expect("a module");
    fs::write(path("app.wasm"), &module).expect("written");
    fs::write(path("text.wasm"), "no module").expect("written");
    // Native code is specific to a version of Wasmtime, which bundles record.
    let (_, version) = include_str!("../../../Cargo.lock").split_once("\"wasmtime\"\nversion = \"").expect("locked");
    let (engine, _) = version.split_once('"').expect("a version");
    for (requested, target) in [("aarch64", "aarch64"), ("riscv64", "riscv64"), ("armv7", "pulley32")] {
        let output = compile(&format!("app.wasm --target {requested}")).ok();
        assert!(output.trim_end().ends_with(&format!("of code for {target}, engine {engine}")), "{output}");
        let code = fs::read(path(&format!("app.{target}.cwasm"))).expect("written");
        assert!(code.starts_with(b"\x7fELF") && String::from_utf8_lossy(&code).contains(target), "{target}");
    }
    compile("app.wasm --target aarch64 --metering epochs -o epochs").ok();
    assert!(fs::read(path("epochs")).expect("written") != fs::read(path("app.aarch64.cwasm")).expect("written"));
    for (args, expected) in [
        ("app.wasm --target sparc", "unknown target `sparc`"),
        ("text.wasm --target aarch64", "text.wasm: "),
        ("app.wasm --target aarch64 -o app.wasm", "the output would overwrite the module"),
    ] {
        let output = compile(args);
        assert!(output.code == 2 && output.err.contains(expected), "{args}: {output:?}");
    }
    assert_eq!(fs::read(path("app.wasm")).expect("there"), module);
}
