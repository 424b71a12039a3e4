//! Compares the native build of the toolbox with busybox and bash, on the scripts in `corpus/`.

use std::path::Path;
use std::process::Command;

use husk_test_support::shell_corpus::{self, Reference, Script};

/// Number of threads that run scripts. Many scripts spend their time in `sleep`.
const THREADS: usize = 4;

#[test]
fn corpus_matches_reference() {
    let Some(reference) = Reference::find() else { return };
    let scripts = shell_corpus::scripts(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/corpus"));
    let compare = |script: &Script| {
        let mut toolbox = Command::new(env!("CARGO_BIN_EXE_toolbox"));
        // A container has no programs in `PATH`, unlike the machine that runs this test.
        toolbox.arg(script.shell).env_clear().env("PATH", "/nonexistent");
        let (actual, stderr) = shell_corpus::run(&mut toolbox, script);
        shell_corpus::difference(script, &reference.run(script), &actual, &stderr)
    };
    let differences: String = std::thread::scope(|scope| {
        let chunks = scripts.chunks(scripts.len().div_ceil(THREADS));
        let threads: Vec<_> =
            chunks.map(|chunk| scope.spawn(|| chunk.iter().map(compare).collect::<String>())).collect();
        threads.into_iter().map(|thread| thread.join().expect("the scripts ran")).collect()
    });
    assert!(differences.is_empty(), "{differences}");
}
