//! The interfaces `wasi:config` and `wasi:logging`.

use std::net::Ipv4Addr;

use husk_core::io::Outcome;
use husk_engine::{ContainerConfig, Image, Stream, check_support};
use husk_test_support::async_wait::until;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::it::support::{file, guest, start, text};

/// Number of names under which the guest imports the configuration interface.
const CONFIG_NAMES: usize = 4;

fn config(name: &str, args: &[&str]) -> ContainerConfig {
    let env = [("GREETING", "grüß dich"), ("poll.interval-ms", ""), ("PATH", "/bin")];
    ContainerConfig {
        args: args.iter().map(ToString::to_string).collect(),
        env: env.map(|(name, value)| (name.into(), value.into())).into(),
        ..ContainerConfig::new(guest(name))
    }
}

async fn output(args: &[&str]) -> Vec<String> {
    let (container, log) = start(config("config-tool", args)).await;
    assert_eq!(container.wait().await, Outcome::Code(0), "{:?}", container.detail());
    text(&log)
}

#[tokio::test]
async fn configuration_is_the_environment() {
    for (key, value) in
        [("GREETING", Some("grüß dich")), ("poll.interval-ms", Some("")), ("greeting", None), ("", None)]
    {
        assert_eq!(output(&["get", key]).await, vec![format!("{value:?}"); CONFIG_NAMES]);
    }

    let all = r#"[("GREETING", "grüß dich"), ("poll.interval-ms", ""), ("PATH", "/bin")]"#;
    assert_eq!(output(&["get-all"]).await, [all; CONFIG_NAMES]);
}

#[tokio::test]
async fn each_message_is_a_line_on_stderr() {
    let (container, log) = start(config("config-tool", &["levels"])).await;
    assert_eq!(container.wait().await, Outcome::Code(0));

    let levels = ["TRACE", "DEBUG", "INFO ", "WARN ", "ERROR", "CRITICAL"];
    assert_eq!(text(&log)[..6], levels.map(|level| format!("{level} pump: started")));
    assert_eq!(text(&log)[6..], ["WARN  unversioned"]);
    assert!(log.lines().iter().all(|line| line.stream == Stream::Stderr));
}

#[tokio::test]
async fn control_characters_are_escaped() {
    let lines = output(&["log", "a\nb", "ok\r\nERROR \u{1b}[2J\u{9b}\t{\"é\": \"\\d\"} %s\n", "1"]).await;
    assert_eq!(lines, ["INFO  a\\nb: ok\\r\\nERROR \\u{1b}[2J\\u{9b}\t{\"é\": \"\\d\"} %s"]);
}

#[tokio::test]
async fn long_text_is_truncated() {
    let context = format!("{}... (299745 more bytes)", "€".repeat(85));
    let message = format!("{}... (97440 more bytes)", "\\u{1b}".repeat(2560));
    assert_eq!(output(&["log", "€", "\u{1b}", "100000"]).await, [format!("INFO  {context}: {message}")]);
}

#[tokio::test]
async fn http_handler_reads_configuration_and_logs() {
    let ip = Ipv4Addr::new(127, 83, 44, 1);
    let (container, log) = start(ContainerConfig { ip, ..config("config-logger", &[]) }).await;
    let mut stream = until("the server listens", async || {
        assert_eq!(container.outcome(), None, "{:?}", container.detail());
        TcpStream::connect((ip, 8080)).await.ok()
    })
    .await;

    let mut response = String::new();
    stream.write_all(b"GET /hello HTTP/1.0\r\n\r\n").await.expect("sent");
    stream.read_to_string(&mut response).await.expect("a response");
    assert!(response.contains("200 OK"), "{response}");
    assert_eq!(text(&log), ["husk: serving HTTP on port 8080", "INFO  /hello: grüß dich"]);
}

#[test]
fn import_check_knows_the_interfaces() {
    for name in ["config-tool", "config-logger"] {
        check_support(&guest(name)).expect(name);
    }

    let cases = [
        ("wasi:keyvalue/store@0.2.0-draft", "WASI 0.2 with wasi:http, WASI 0.3, wasi:config, wasi:logging"),
        ("wasi:config/store@0.1.0", "build it against wasi:config/store@0.2.0-rc.1"),
        ("wasi:config/store@0.2.0-rc.1", "with a different type"),
        ("wasi:logging/logging", "with a different type"),
    ];
    for (import, expected) in cases {
        let file = file("app.wat", format!(r#"(component (import "{import}" (instance (export "get" (func)))))"#));
        let error = check_support(&Image::open(&file.path).expect("image")).expect_err(import);
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[tokio::test]
async fn clock_state_is_current() {
    use std::sync::atomic::AtomicBool;
    use std::sync::atomic::Ordering::SeqCst;

    static IS_SYNCHRONIZED: AtomicBool = AtomicBool::new(false);
    husk_engine::report_clock_with(|| IS_SYNCHRONIZED.load(SeqCst));

    for state in [false, true] {
        IS_SYNCHRONIZED.store(state, SeqCst);
        let expected = format!("Some(\"{state}\")");
        assert_eq!(output(&["get", "husk.dev/clock-synchronized"]).await, vec![expected; CONFIG_NAMES]);
    }
}
