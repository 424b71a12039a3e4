use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use flate2::read::GzDecoder;
use husk_util::OwnProxy;

use super::*;

/// Returns the status, further header lines and the body of the response to a batch.
type Script = Box<dyn FnMut(&str) -> (u16, &'static str, &'static str) + Send>;

/// An OTLP receiver on loopback.
struct Receiver {
    url: String,
    state: Arc<Mutex<State>>,
}

struct State {
    script: Script,
    requests: usize,
    accepted: Vec<String>,
}

impl Receiver {
    fn start(script: Script) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("bound"));
        let state = Arc::new(Mutex::new(State { script, requests: 0, accepted: Vec::new() }));

        let shared = state.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let mut reader = BufReader::new(&stream);
                reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).for_each(drop);
                let batch = std::io::read_to_string(GzDecoder::new(reader)).expect("a batch");

                let mut state = shared.lock().expect("locked");
                let (status, headers, body) = (state.script)(&batch);
                state.requests += 1;
                state.accepted.extend((status == 200).then_some(batch));

                let response = format!("HTTP/1.1 {status} X\r\n{headers}Connection: close\r\n\r\n{body}");
                (&stream).write_all(response.as_bytes()).expect("written");
            }
        });
        Self { url, state }
    }

    fn state(&self) -> std::sync::MutexGuard<'_, State> {
        self.state.lock().expect("locked")
    }
}

struct Fixture {
    delivery: Delivery,
    receiver: Receiver,
    _dir: tempfile::TempDir,
}

impl Fixture {
    fn new(script: Script) -> Self {
        let receiver = Receiver::start(script);
        let dir = tempfile::tempdir().expect("a directory");
        let settings = OtlpSettings {
            endpoint: receiver.url.clone(),
            headers: Default::default(),
            ca_file: None,
            has_logs: true,
            has_metrics: false,
            interval: Duration::from_secs(60),
            queue_size: 1 << 20,
        };

        let queue = Queue::open(dir.path().join("otlp"), settings.queue_size);
        Self { delivery: Delivery::new(settings, Uplink::default(), queue), receiver, _dir: dir }
    }

    /// Runs one interval, in which these batches are new.
    async fn export(&mut self, batches: &[&str]) {
        self.delivery.unsent.extend(batches.iter().map(|text| Batch::new(Signal::Logs, text)));
        self.delivery.deliver(Signal::Logs, &|| false).await;
        self.delivery.queue_unsent(Signal::Logs).await;
    }

    /// Returns the accepted batches, and the numbers of queued and of dropped ones.
    fn summary(&self) -> (String, usize, u64) {
        let queue = &self.delivery.queue;
        (self.receiver.state().accepted.join(" "), queue.count(Signal::Logs), queue.dropped)
    }
}

fn rejecting_bad(status: u16) -> Script {
    Box::new(move |batch| (if batch == "bad" { status } else { 200 }, "", ""))
}

#[tokio::test]
async fn rejected_batch_is_passed_and_then_dropped() {
    for status in [403, 422, 500] {
        let mut fixture = Fixture::new(rejecting_bad(status));
        for batch in ["bad", "a", "b"] {
            fixture.export(&[batch]).await;
        }
        assert_eq!(fixture.summary(), ("a b".into(), 1, 0));

        fixture.export(&["c", "d"]).await;
        assert_eq!(fixture.summary(), ("a b c d".into(), 0, 1));
    }
}

#[tokio::test]
async fn invalid_batch_is_dropped_at_once() {
    let mut fixture = Fixture::new(rejecting_bad(400));
    fixture.export(&["bad", "a"]).await;
    assert_eq!(fixture.summary(), ("a".into(), 0, 1));
}

#[tokio::test]
async fn batch_between_rejected_ones_arrives() {
    let mut fixture = Fixture::new(rejecting_bad(500));
    fixture.export(&["bad", "bad", "bad", "a", "bad"]).await;
    for _ in 0..8 {
        fixture.export(&[]).await;
    }
    assert_eq!(fixture.summary(), ("a".into(), 4, 0));
}

#[tokio::test]
async fn outage_loses_nothing_and_keeps_the_order() {
    for status in [401, 403, 404, 429, 500, 503] {
        let mut fixture = Fixture::new(Box::new(move |_| (status, "", "")));
        for batch in ["a", "b", "c", "d", "e", "f"] {
            fixture.export(&[batch]).await;
        }
        assert!(fixture.receiver.state().requests <= 2 * 6);

        fixture.receiver.state().script = rejecting_bad(status);
        fixture.export(&["g"]).await;
        assert_eq!(fixture.summary(), ("a b c d e f g".into(), 0, 0), "{status}");
    }
}

#[tokio::test]
async fn one_broken_backend_of_two_loses_nothing() {
    let mut statuses = [500, 200].into_iter().cycle();
    let mut fixture = Fixture::new(Box::new(move |_| (statuses.next().expect("endless"), "", "")));

    fixture.export(&["a", "b", "c", "d", "e"]).await;
    fixture.export(&[]).await;
    assert_eq!(fixture.summary(), ("a b c d e".into(), 0, 0));
}

#[tokio::test]
async fn retry_after_postpones_requests() {
    let mut fixture = Fixture::new(Box::new(|_| (429, "Retry-After: 3000\r\n", "")));
    fixture.export(&["a"]).await;

    fixture.receiver.state().script = rejecting_bad(500);
    fixture.export(&["b"]).await;
    assert_eq!(fixture.receiver.state().requests, 1);

    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(3000)).await;
    tokio::time::resume();
    fixture.export(&[]).await;
    assert_eq!(fixture.summary(), ("a b".into(), 0, 0));
}

#[tokio::test]
async fn partial_success_is_counted_and_not_resent() {
    let mut fixture = Fixture::new(Box::new(|batch| match batch {
        "a" => (200, "", r#"{"partialSuccess": {"rejectedLogRecords": "2", "errorMessage": "too old"}}"#),
        "b" => (200, "", r#"{"partialSuccess": {"rejectedLogRecords": 5}}"#),
        _ => (200, "", r#"{"partialSuccess": {}}"#),
    }));

    fixture.export(&["a", "b", "c"]).await;
    assert_eq!(fixture.summary(), ("a b c".into(), 0, 0));
    assert_eq!(fixture.delivery.rejected(Signal::Logs), 7);
}

#[tokio::test]
async fn failing_proxy_is_named_and_bypassed() {
    let proxy = Receiver::start(Box::new(|_| (502, "", "")));
    let mut fixture = Fixture::new(rejecting_bad(500));
    let http = proxy.url.replace("//", "//ada:secret@");
    fixture.delivery.uplink.proxy = Some(OwnProxy { http, ..OwnProxy::default() });

    fixture.export(&["a"]).await;
    assert_eq!((proxy.state().requests, fixture.summary()), (1, ("a".into(), 0, 0)));

    // The direct request now fails too, because this status is not valid.
    fixture.receiver.state().script = Box::new(|_| (0, "", ""));
    fixture.export(&["b"]).await;
    let failure = fixture.delivery.states[0].failure.clone().expect("a failure");
    assert!(failure.contains(&format!("502 (through proxy {};", proxy.url)), "{failure}");
}
