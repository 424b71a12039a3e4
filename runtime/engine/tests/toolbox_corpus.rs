//! Compares the toolbox's Wasm build with busybox and bash, on the toolbox's script corpus.

use std::fs;
use std::path::Path;
use std::time::Duration;

use husk_core::io::Outcome as Exit;
use husk_engine::{ContainerConfig, Engine, EngineConfig, Image, Log, Mount};
use husk_test_support::shell_corpus::{self, ENVIRONMENT, Outcome, Reference, Script};

/// Time after which a script is considered stuck.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Replaces process 1 with the shell `$0` and the script `$1`. Unlike the log, files keep the exact bytes.
const LAUNCHER: &str = r#"exec "$0" -c "$1" >> /test/stdout 2>> /test/stderr"#;

#[tokio::test]
async fn corpus_matches_reference() {
    let Some(reference) = Reference::find() else { return };
    let (engine, image) = load();
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../images/toolbox/tests/corpus");
    let mut differences = String::new();
    for script in shell_corpus::scripts(&corpus) {
        let (actual, stderr) = run(&engine, &image, &script).await;
        differences += &shell_corpus::difference(&script, &reference.run(&script), &actual, &stderr);
    }
    assert!(differences.is_empty(), "{differences}");
}

#[tokio::test]
async fn read_only_mount_is_not_writable() {
    let (engine, image) = load();
    let text = "touch f; for path in . f /config /config/stdout; do [ -w $path ]; printf $?; done".to_owned();
    let (outcome, stderr) = run(&engine, &image, &Script { name: String::new(), shell: "sh", text }).await;
    assert_eq!(outcome.stdout, "0011", "{stderr}");
}

/// Returns an engine and the toolbox.
fn load() -> (Engine, Image) {
    let scratch = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let engine =
        Engine::new(EngineConfig { scratch_dir: Some(scratch.into()), ..EngineConfig::default() }).expect("an engine");
    let image = Image::open(husk_prerequisites::built::guest("toolbox.wasm")).expect("an image");
    (engine, image)
}

/// Runs a script in a container, and returns its outcome and its standard error.
async fn run(engine: &Engine, image: &Image, script: &Script) -> (Outcome, String) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    fs::create_dir(dir.path().join("work")).expect("a working directory");
    let mut config = ContainerConfig::new(image.clone());
    config.command = ["sh", "-c", LAUNCHER, script.shell, &script.text].map(String::from).to_vec();
    config.env = ENVIRONMENT.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec();
    config.mounts = vec![Mount::new(dir.path(), "/test", false), Mount::new(dir.path(), "/config", true)];
    config.working_dir = Some("/test/work".to_owned());
    let container = engine.start(config, Log::default()).await.expect("the container starts");
    let exit = tokio::time::timeout(TIMEOUT, container.wait()).await;
    let read = |name: &str| fs::read(dir.path().join(name)).expect("the launcher created the file");
    let stderr = format!("{}{exit:?} {:?}\n", String::from_utf8_lossy(&read("stderr")), container.detail());
    let code = if let Ok(Exit::Code(code)) = exit { Some(code) } else { None };
    (Outcome { stdout: read("stdout").escape_ascii().to_string(), code }, stderr)
}
