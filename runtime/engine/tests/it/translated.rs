//! An image's translated code takes precedence over other code of the same module.

use husk_core::io::{Outcome, Trap};
use husk_engine::{CrossCompiler, Engine, EngineConfig, Metering, Target};

use crate::it::metering::{precompiled, start};

fn module(body: &str) -> Vec<u8> {
    wat::parse_str(format!(r#"(module (func (export "_start") {body}))"#)).expect("valid")
}

/// Returns code for this machine with the flag of `husk-native`. It traps, which shows that it has run.
fn marked_code() -> Vec<u8> {
    let mut code =
        CrossCompiler::default().compile(Target::here(), Metering::Fuel, &module("unreachable")).expect("valid");
    code[50] |= 1;
    code
}

#[tokio::test]
async fn translation_replaces_loaded_and_cached_code() {
    let dir = tempfile::tempdir().expect("a directory");
    let engine = Engine::new(EngineConfig {
        cache_dir: Some(dir.path().join("cache")),
        scratch_dir: Some(env!("CARGO_TARGET_TMPDIR").into()),
        ..EngineConfig::default()
    })
    .expect("an engine");
    let translated = marked_code();
    let truncated = translated[..100].to_vec();

    for (step, code, outcome) in [
        ("compiled on the node", &[][..], Outcome::Code(0)),
        ("translated", &[&translated], Outcome::Trap(Trap::Unreachable)),
        ("rolled back", &[], Outcome::Code(0)),
        ("unusable", &[&truncated], Outcome::Code(0)),
    ] {
        let (image, _file) = precompiled(&module(""), code);
        assert_eq!(start(&engine, image, None).await.wait().await, outcome, "{step}");
        assert_eq!(engine.compiled(), 1, "{step}");
    }
}
