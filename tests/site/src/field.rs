//! The conditions of a gateway in the field: a lossy bus, a link that keeps dropping, and messages of all sizes.
//!
//! The site's soak applies them to a board, and a shorter test to an agent on the host.

use std::collections::HashSet;
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use fastrand::Rng;
use husk_control_plane::Link;
use husk_test_support::mqtt::{Account, Cloud, Publisher, ServerFiles, Service, Witness};
use husk_test_support::wait::Wait;
use serde_json::json;

use crate::ledger::{Ledger, crc};

/// The bus loses or damages one response in this number.
const LOSS_PERIOD: usize = 10;
/// A rate in bit/s at which no connection lasts long enough for the largest message.
const NARROW: u64 = 64_000;
/// A rate in bit/s at which every message fits, and small ones exceed the broker's limit.
const WIDE: u64 = 1_000_000;
/// Number of connections that the narrow link drops before it widens.
const NARROW_CONNECTIONS: usize = 8;
const WAIT: Wait = Wait::DEFAULT.timeout(Duration::from_secs(480)).interval(Duration::from_millis(500));

/// A proxy on loopback for the bytes of a serial line, which alternately drops and damages some responses.
pub struct LossyBus {
    /// The port for the Modbus client.
    pub port: u16,
    /// The further meters on the line.
    pub ledger: Arc<Ledger>,
    responses: Arc<AtomicUsize>,
}

impl LossyBus {
    /// Forwards connections to the port `device`.
    pub fn start(device: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a listener");
        let port = listener.local_addr().expect("an address").port();
        let ledger = Arc::new(Ledger::new());
        let bus = Self { port, ledger: Arc::clone(&ledger), responses: Arc::default() };

        let responses = Arc::clone(&bus.responses);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let device = TcpStream::connect(("127.0.0.1", device)).expect("the device listens");
                let responses = Arc::clone(&responses);
                let ledger = Arc::clone(&ledger);
                thread::spawn(move || carry(&client, &device, &ledger, &responses));
            }
        });
        bus
    }

    /// Returns the number of responses that were dropped or damaged.
    pub fn lost(&self) -> usize {
        self.responses.load(SeqCst) / LOSS_PERIOD
    }
}

fn carry(client: &TcpStream, mut device: &TcpStream, ledger: &Ledger, responses: &AtomicUsize) {
    let _ = client.set_nodelay(true).and(device.set_nodelay(true));
    let respond = move |frame: &mut [u8]| {
        match (responses.fetch_add(1, SeqCst) + 1) % (2 * LOSS_PERIOD) {
            0 => return,
            LOSS_PERIOD => frame[frame.len() / 2] ^= 1,
            _ => {}
        }
        let _ = io::Write::write_all(&mut &*client, frame);
    };

    thread::scope(|scope| {
        scope.spawn(move || {
            let mut input = Vec::new();
            for byte in io::BufReader::new(client).bytes().map_while(Result::ok) {
                // Each request has eight bytes. An unplugged adapter can leave a part of one behind.
                input.push(byte);
                let Some(request) = input.last_chunk::<8>().filter(|request| crc(*request) == 0) else { continue };

                match ledger.respond(request) {
                    Some(mut response) => respond(&mut response),
                    None => drop(device.write_all(request)),
                }
                input.clear();
            }
            let _ = device.shutdown(Shutdown::Both);
        });

        let mut frame = [0; 256];
        while let Ok(length @ 1..) = device.read(&mut frame) {
            respond(&mut frame[..length]);
        }
        let _ = client.shutdown(Shutdown::Both);
    });
}

/// Starts a mock of AWS IoT Core, with the certificates that a [`Broker`](crate::Broker) has written to `dir`.
pub fn start_cloud(dir: &Path) -> Cloud {
    let [certificate, key, client_ca] = ["broker.crt", "broker.key", "ca.crt"].map(|name| dir.join(name));
    Cloud::start("127.0.0.1:0", Account::new(Service::Aws, "gateway"), &ServerFiles { certificate, key, client_ca })
}

/// The peers of a running bridge whose node is named `gateway`.
pub struct Field<'a> {
    /// The proxy through which all publishers reach the bridge.
    pub witness: &'a Witness,
    /// The link from the bridge to `cloud`.
    pub link: &'a Link,
    /// The broker.
    pub cloud: &'a Cloud,
}

impl Field<'_> {
    /// Queues messages of mixed sizes, and lets the bridge try them on a link that is too narrow for some.
    pub fn congest(&self, rng: &mut Rng) {
        self.link.limit(NARROW);
        self.with_drops(rng.fork(), || {
            self.publish(rng).expect("the bridge acknowledges messages");

            let enough = self.cloud.record().logins + NARROW_CONNECTIONS;
            WAIT.until("reconnections", || (self.cloud.record().logins >= enough).then_some(()));
        });
    }

    /// Widens the link, and asserts that every message acknowledged so far arrives while the link keeps dropping.
    pub fn drain(&self, rng: &mut Rng) {
        let mut missing: HashSet<String> = self.witness.acknowledged().into_iter().collect();

        self.link.limit(WIDE);
        self.with_drops(rng.fork(), || {
            let _ = WAIT.try_until(|| {
                for message in self.cloud.record().messages {
                    missing.remove(&message);
                }
                missing.is_empty().then_some(())
            });
        });
        self.link.limit(0);

        let examples: Vec<_> =
            missing.iter().take(20).map(|text| format!("{} bytes: {text:.90}", text.len())).collect();
        assert!(missing.is_empty(), "{} acknowledged messages did not arrive: {examples:#?}", missing.len());
        assert_eq!(self.cloud.record().violations, Vec::<String>::new());
    }

    fn publish(&self, rng: &mut Rng) -> io::Result<()> {
        let mut publisher = Publisher::connect("127.0.0.1", self.witness.port)?;

        for number in 0..400 {
            let size = match number {
                2 | 399 => 120_000,
                0..20 if number % 2 == 1 => rng.usize(1_000..30_000),
                _ => rng.usize(..200),
            };
            let payload = json!({"time": number, "x": "x".repeat(size)});
            publisher.send(&format!("mixed/gateway/{}", number % 3), &payload.to_string())?;
        }
        publisher.flush()
    }

    /// Runs `work` while the link closes its connections every 3 to 6 seconds.
    fn with_drops(&self, mut rng: Rng, work: impl FnOnce()) {
        thread::scope(|scope| {
            // Dropping the sender ends the thread, also in a panic.
            let (_running, ended) = mpsc::channel::<()>();
            scope.spawn(move || {
                while ended.recv_timeout(Duration::from_millis(rng.u64(3_000..6_000))) == Err(RecvTimeoutError::Timeout)
                {
                    self.link.cut();
                    self.link.restore();
                }
            });
            work();
        });
    }
}
