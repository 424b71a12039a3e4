//! Commands, their standard streams, and the choice of the engine.

use husk_core::io::Outcome;
use husk_engine::{ContainerConfig, Engine, EngineConfig, Log, check_support};

use crate::wasi_p3::support::{command, component, engine, engine_config, guest, lines, output, start, tool};

#[tokio::test]
async fn environment_clocks_and_random_work() {
    let env = vec![("GREETING".into(), "hello".into())];
    let operations = ["env GREETING", "sleep 2000000", "random 16", "random 4000000000"];
    assert_eq!(output(ContainerConfig { env, ..tool(&operations) }).await, ["hello", "true", "16", "1048576"]);
}

#[tokio::test]
async fn exit_codes_are_preserved() {
    for (operation, code) in [("random 1", 0), ("nonsense", 1), ("exit 200", 200)] {
        assert_eq!(start(tool(&[operation])).await.0.wait().await, Outcome::Code(code));
    }
}

#[tokio::test]
async fn stdin_is_copied_to_stdout() {
    let (container, _) = start(ContainerConfig { stdin: true, ..tool(&["copy-stdin"]) }).await;
    for chunk in ["one\nt", "wo\n"] {
        container.stdin().expect("stdin").send(chunk.into()).await.expect("sent");
    }
    container.close_stdin();
    assert_eq!(container.wait().await, Outcome::Code(0));
    assert_eq!(lines(&container), ["one", "two"]);
}

#[tokio::test]
async fn p2_command_may_use_async_builtins_or_p3_imports() {
    let clock = r#"(import "wasi:clocks/monotonic-clock@0.3.0" (instance (export "now" (func (result u64)))))"#;
    for extra in ["(core func (canon waitable-set.new))", clock] {
        let (image, _file) = component(&format!(
            r#"(component {extra}
                (core module $main (func (export "run") (result i32) (i32.const 1)))
                (core instance $main (instantiate $main))
                (func $run (result (result)) (canon lift (core func $main "run")))
                (instance $cli (export "run" (func $run)))
                (export "wasi:cli/run@0.2.0" (instance $cli)))"#
        ));
        check_support(&image).expect(extra);
        assert_eq!(start(ContainerConfig::new(image)).await.0.wait().await, Outcome::Code(1));
    }
}

#[tokio::test]
async fn cached_code_is_reused_by_the_next_engine() {
    let (cache, (image, _file)) = (tempfile::tempdir().expect("a directory"), component(&command("", "")));
    for compilations in [1, 0] {
        let config = EngineConfig { cache_dir: Some(cache.path().join("code")), ..engine_config() };
        let engine = Engine::new(config).expect("engine");
        let container = engine.start(ContainerConfig::new(image.clone()), Log::default()).await.expect("started");
        assert_eq!((container.wait().await, engine.compiled()), (Outcome::Code(0), compilations));
    }
}

#[test]
fn guests_pass_the_check() {
    for name in ["p3-tool", "p3-http"] {
        check_support(&guest(name)).expect(name);
    }
}

#[tokio::test]
async fn unsupported_imports_and_proposals_are_named() {
    let cases = [
        (r#"(import "wasi:cli/exit@0.3.0-rc-2026-03-15" (instance (export "exit" (func))))"#, "release candidates"),
        (r#"(import "wasi:cli/exit@0.3.0" (instance (export "exit" (func))))"#, "a different type"),
        ("(core func (canon thread.index))", "the component model's threads"),
    ];
    for (imports, expected) in cases {
        let (image, _file) = component(&command(imports, ""));
        for error in [engine().prepare(&image).await.expect_err(imports), check_support(&image).expect_err(imports)] {
            assert!(error.is_unsupported() && error.to_string().contains(expected), "{error}");
        }
    }
}

#[cfg(feature = "cross")]
#[test]
fn components_compile_for_every_target() {
    use husk_engine::{CrossCompiler, Metering, Target};
    let synchronous = r#"(component (import "wasi:random/random@0.3.0" (instance)))"#;
    for text in [&*command("", ""), synchronous] {
        let binary = wat::parse_str(text).expect("valid");
        for target in [Target::X86_64, Target::Aarch64, Target::Riscv64, Target::Pulley32] {
            let code = CrossCompiler::default().compile(target, Metering::Fuel, &binary).expect("compiled");
            assert!(matches!(wasmtime::Engine::detect_precompiled(&code), Some(wasmtime::Precompiled::Component)));
        }
    }
}
