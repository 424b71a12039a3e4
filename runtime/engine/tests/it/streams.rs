//! Tests of exec with streams, and of attaching to a container.

use bytes::Bytes;
use husk_core::io::Outcome;
use husk_engine::{Container, ContainerConfig, Detached, Log, Streams};
use tokio::sync::mpsc;

use crate::it::support::{guest, image, module, next_line, start, text};

/// Starts a container that runs a shell script.
async fn shell(script: &str) -> (Container, Log) {
    let mut config = ContainerConfig::new(guest("toolbox"));
    config.command = ["sh", "-c", script].map(String::from).to_vec();
    start(config).await
}

fn command(args: &[&str]) -> Vec<String> {
    args.iter().map(ToString::to_string).collect()
}

async fn read_to_end(mut chunks: mpsc::Receiver<Bytes>) -> Vec<u8> {
    let mut bytes = Vec::new();
    while let Some(chunk) = chunks.recv().await {
        bytes.extend_from_slice(&chunk);
    }
    bytes
}

/// Reads until the output contains `wanted`.
async fn read_until(chunks: &mut mpsc::Receiver<Bytes>, wanted: &str) -> String {
    let mut seen = String::new();
    while !seen.contains(wanted) {
        let chunk = chunks.recv().await.unwrap_or_else(|| panic!("{wanted:?} in {seen:?}"));
        seen.push_str(&String::from_utf8_lossy(&chunk));
    }
    seen
}

#[tokio::test]
async fn stdout_and_stderr_are_separate_and_stdin_closes() {
    let (container, log) = shell("sleep 86400").await;
    let (keys, stdin) = mpsc::channel(1);
    let (stdout, out) = mpsc::channel(1);
    let (stderr, err) = mpsc::channel(1);
    let streams = Streams { stdin: Some(stdin), stdout: Some(stdout), stderr: Some(stderr), tty: false };
    let script = "while read line; do echo \"got $line\"; done; echo done >&2; exit 7";
    let mut process = container.spawn(&command(&["sh", "-c", script]), streams).await.expect("spawned");
    let typing = tokio::spawn(async move {
        for chunk in ["o", "ne\ntw", "o\n"] {
            keys.send(chunk.into()).await.expect("it reads");
        }
    });
    let (out, err) = tokio::join!(read_to_end(out), read_to_end(err));
    assert_eq!((out, err), (b"got one\ngot two\n".to_vec(), b"done\n".to_vec()));
    assert_eq!(process.wait().await, (Outcome::Code(7), None));
    typing.await.expect("typed");
    assert!(log.lines().is_empty());
}

/// Writes 60,000 bytes a hundred times.
const FLOOD: &str = "(local $n i32)
    (loop
        (call $write (i32.const 1) (i32.const 0) (i32.const 60000))
        (local.set $n (i32.add (local.get $n) (i32.const 1)))
        (br_if 0 (i32.lt_u (local.get $n) (i32.const 100))))";

#[tokio::test]
async fn slow_reader_blocks_guest() {
    let (container, _) =
        start(ContainerConfig::new(image(&module(&format!("{FLOOD} (call $sleep (i64.const 86400))"))).await)).await;
    let flood = async || {
        let (stdout, chunks) = mpsc::channel(1);
        let full = stdout.downgrade();
        let streams = Streams { stdout: Some(stdout), ..Streams::default() };
        let process = container.spawn(&command(&["flood"]), streams).await.expect("spawned");
        while full.upgrade().expect("it runs").capacity() > 0 {
            tokio::task::yield_now().await;
        }
        (process, chunks)
    };
    let (mut process, mut chunks) = flood().await;
    let mut read = 0;
    while read < 6_000_000 {
        read += chunks.recv().await.expect("more").len();
    }
    process.kill();
    assert_eq!(process.wait().await.0, Outcome::Signal(9));
    assert_eq!(read + read_to_end(chunks).await.len(), 6_000_000, "nothing is lost or duplicated");

    let (mut process, chunks) = flood().await;
    process.kill();
    process.wait().await;
    let left = read_to_end(chunks).await.len();
    assert!(left < 128 * 1024, "{left} bytes were buffered without a reader");
}

#[tokio::test]
async fn dropping_process_handle_kills_it() {
    let (container, log) = shell("echo up; sleep 86400").await;
    next_line(&log).await;
    // The container may still allocate buffers when it starts to sleep. Allow half a page for that: every instance uses
    // at least a whole one.
    let before = container.memory().used + (32 << 10);
    let (stdout, mut chunks) = mpsc::channel(1);
    let streams = Streams { stdout: Some(stdout), ..Streams::default() };
    let process = container.spawn(&command(&["sh", "-c", "echo up; sleep 86400"]), streams).await.expect("spawned");
    assert_eq!(chunks.recv().await.expect("a word"), "up\n");
    assert!(container.memory().used > before);
    drop(process);
    assert_eq!(chunks.recv().await, None);
    while container.memory().used > before {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn terminal_echoes_and_edits_lines() {
    let (container, _) = shell("sleep 86400").await;
    let (keys, stdin) = mpsc::channel(1);
    let (stdout, mut screen) = mpsc::channel(64);
    let streams = Streams { stdin: Some(stdin), stdout: Some(stdout), stderr: None, tty: true };
    let script = "echo hello >&2; cat; echo bye";
    let mut process = container.spawn(&command(&["sh", "-c", script]), streams).await.expect("spawned");
    assert_eq!(read_until(&mut screen, "\n").await, "hello\r\n");
    keys.send("onx".into()).await.expect("it reads");
    assert_eq!(read_until(&mut screen, "x").await, "onx");
    keys.send("\x7fe\r".into()).await.expect("it reads");
    assert_eq!(read_until(&mut screen, "one\r\n").await, "\x08 \x08e\r\none\r\n");
    keys.send("\x04".into()).await.expect("it reads");
    let rest = String::from_utf8(read_to_end(screen).await).expect("text");
    assert_eq!(rest, "bye\r\n");
    assert_eq!(process.wait().await.0, Outcome::Code(0));
}

#[tokio::test]
async fn ctrl_c_interrupts_process() {
    let forever = module("(call $sleep (i64.const 86400))");
    let (container, _) = start(ContainerConfig::new(image(&forever).await)).await;
    let (keys, stdin) = mpsc::channel(1);
    let (stdout, screen) = mpsc::channel(64);
    let streams = Streams { stdin: Some(stdin), stdout: Some(stdout), stderr: None, tty: true };
    let mut process = container.spawn(&command(&["sleep"]), streams).await.expect("spawned");
    keys.send("\x03".into()).await.expect("it reads");
    assert_eq!(process.wait().await.0, Outcome::Signal(2));
    assert_eq!(read_to_end(screen).await, b"^C\r\n");
    assert_eq!(container.outcome(), None);
}

#[tokio::test]
async fn attach_receives_only_later_output() {
    let mut config = ContainerConfig::new(guest("toolbox"));
    let script =
        "echo before; read first; printf 'prompt> '; read second; echo \"$first, $second\" >&2; read third || echo end";
    config.command = command(&["sh", "-c", script]);
    config.stdin = true;
    let (container, log) = start(config).await;
    let attach = |stdin: Option<mpsc::Receiver<Bytes>>, stdin_once| {
        let ((stdout, out), (stderr, err)) = (mpsc::channel(16), mpsc::channel(16));
        let streams = Streams { stdin, stdout: Some(stdout), stderr: Some(stderr), tty: false };
        (container.attach(streams, stdin_once), out, err)
    };
    assert_eq!(next_line(&log).await, "before");
    let (keys, stdin) = mpsc::channel(1);
    let (attached, mut out, _) = attach(Some(stdin), false);
    keys.send("one\n".into()).await.expect("it reads");
    // The prompt is not a complete line, so it is not in the log yet.
    assert_eq!(read_until(&mut out, "> ").await, "prompt> ");
    drop((keys, attached));
    assert_eq!(container.outcome(), None, "the container keeps running with stdin open");

    let (keys, stdin) = mpsc::channel(1);
    let (mut attached, out, err) = attach(Some(stdin), true);
    keys.send("two\n".into()).await.expect("it reads");
    drop(keys);
    let (out, err) = tokio::join!(read_to_end(out), read_to_end(err));
    assert_eq!((out, err), (b"end\n".to_vec(), b"one, two\n".to_vec()));
    assert_eq!(attached.wait().await, Detached::Ended);
    assert_eq!(text(&log), ["before", "one, two", "prompt> end"]);
    let (mut late, out, _) = attach(None, false);
    assert_eq!(late.wait().await, Detached::Ended);
    assert!(read_to_end(out).await.is_empty());
}

#[tokio::test]
async fn interactive_shell_responds_line_by_line() {
    let (container, log) = shell("echo up; sleep 86400").await;
    next_line(&log).await;
    let (keys, stdin) = mpsc::channel(1);
    let (stdout, mut screen) = mpsc::channel(64);
    let streams = Streams { stdin: Some(stdin), stdout: Some(stdout), stderr: None, tty: true };
    let mut process = container.spawn(&command(&["sh"]), streams).await.expect("spawned");
    read_until(&mut screen, "$ ").await;
    let table = [
        ("echo $((1 + 2))\r", "\r\n3\r\n$ "),
        ("if test -t 0; then\r", "> "),
        ("echo yes; fi\r", "\r\nyes\r\n$ "),
        ("fi; echo never\r", "syntax error"),
        ("nosuch\r", "not found\r\n$ "),
        ("sleep 86400\r\x03", "^C\r\n$ "),
    ];
    for (typed, shown) in table {
        keys.send(typed.into()).await.expect("it reads");
        read_until(&mut screen, shown).await;
    }
    keys.send("exit 4\r".into()).await.expect("it reads");
    assert_eq!(process.wait().await.0, Outcome::Code(4));
}
