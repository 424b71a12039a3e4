//! Test helpers: a shared engine, the test guests, and components from text.

use std::io::Write as _;
use std::sync::OnceLock;

use husk_core::io::Outcome;
use husk_engine::{Container, ContainerConfig, Engine, EngineConfig, Image, Log};
use tempfile::NamedTempFile;

pub(crate) fn engine_config() -> EngineConfig {
    let cache_dir = Some(husk_prerequisites::built::code_cache());
    EngineConfig { cache_dir, scratch_dir: Some(env!("CARGO_TARGET_TMPDIR").into()), ..EngineConfig::default() }
}

/// Returns the engine that tests share, as containers do on a node.
pub(crate) fn engine() -> &'static Engine {
    static ENGINE: OnceLock<Engine> = OnceLock::new();
    ENGINE.get_or_init(|| Engine::new(engine_config()).expect("engine"))
}

/// Opens a compiled guest.
pub(crate) fn guest(name: &str) -> Image {
    let file = husk_prerequisites::built::guest(&format!("{name}.wasm"));
    Image::open(&file).expect("image")
}

/// Returns a container in which `p3-tool` performs these operations.
pub(crate) fn tool(operations: &[&str]) -> ContainerConfig {
    let args = operations.iter().map(ToString::to_string).collect();
    ContainerConfig { args, ..ContainerConfig::new(guest("p3-tool")) }
}

/// Returns the image of a component in the text format, and the file that must outlive it.
pub(crate) fn component(text: &str) -> (Image, NamedTempFile) {
    let mut file = tempfile::Builder::new().suffix(".wat").tempfile().expect("a file");
    file.write_all(text.as_bytes()).expect("written");
    (Image::open(file.path()).expect("image"), file)
}

/// Returns a WASI 0.3 command with further `imports`. Its task runs `body`, and then returns success.
pub(crate) fn command(imports: &str, body: &str) -> String {
    format!(
        r#"(component {imports}
            (core func $return (canon task.return (result (result))))
            (core module $main (import "" "return" (func $return (param i32)))
                (func (export "run") (result i32) {body} (call $return (i32.const 0)) (i32.const 0))
                (func (export "callback") (param i32 i32 i32) (result i32) unreachable))
            (core instance $main (instantiate $main (with "" (instance (export "return" (func $return))))))
            (func $run async (result (result))
                (canon lift (core func $main "run") async (callback (core func $main "callback"))))
            (instance $cli (export "run" (func $run)))
            (export "wasi:cli/run@0.3.0" (instance $cli)))"#
    )
}

pub(crate) async fn start(config: ContainerConfig) -> (Container, Log) {
    let log = Log::default();
    (engine().start(config, log.clone()).await.expect("started"), log)
}

/// Starts a container and waits for its first line of output.
pub(crate) async fn started(config: ContainerConfig, first_line: &str) -> Container {
    let (container, log) = start(config).await;
    let mut lines = log.follow();
    tokio::select! {
        biased;
        line = lines.next() => assert_eq!(line.expect("a line").text.to_string(), first_line),
        outcome = container.wait() => panic!("{outcome:?}: {:?}", container.detail()),
    }
    container
}

pub(crate) fn lines(container: &Container) -> Vec<String> {
    container.lines().iter().map(|line| line.text.to_string()).collect()
}

/// Runs a container that must not trap, and returns its output.
pub(crate) async fn output(config: ContainerConfig) -> Vec<String> {
    let (container, _) = start(config).await;
    let outcome = container.wait().await;
    assert!(matches!(outcome, Outcome::Code(_)), "{outcome:?}: {:?} {:?}", container.detail(), lines(&container));
    lines(&container)
}
