//! The programs around a bridge: a publisher, and the upstream broker with a subscriber.

use std::fs::{self, File};
use std::io::{BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use husk_prerequisites::find_program;
use xtask::run::run_quietly;

const TIMEOUT: Duration = Duration::from_secs(300);
const PAYLOAD: [u8; 100] = [b'x'; 100];

/// A child process that is killed on drop.
pub(crate) struct Process(pub(super) Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub(crate) fn free_port() -> Result<u16> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?.port())
}

/// Starts mosquitto with additional settings, which it reads from the new file `config`.
pub(crate) fn mosquitto(config: &Path, port: u16, settings: &str) -> Result<Process> {
    let common = "user root\nlog_dest none\nallow_anonymous true\nmax_queued_messages 10000000\nset_tcp_nodelay true";
    fs::write(config, format!("{common}\nlistener {port} 127.0.0.1\n{settings}\n"))?;

    let process = Process(program("mosquitto")?.arg("-c").arg(config).spawn()?);
    wait_for("mosquitto", || TcpStream::connect(("127.0.0.1", port)).ok())?;
    Ok(process)
}

/// The upstream broker, with a subscriber that writes each payload to a file.
pub(super) struct Cloud {
    pub(super) port: u16,
    received: PathBuf,
    _processes: [Process; 2],
}

impl Cloud {
    pub(super) fn start(dir: &Path) -> Result<Self> {
        let port = free_port()?;
        let broker = mosquitto(&dir.join("cloud.conf"), port, "")?;

        let arguments = format!("-h 127.0.0.1 -p {port} -c -i cloud -q 1 -N --nodelay -t meters/#");
        run_quietly(program("mosquitto_sub")?.args(arguments.split(' ')).arg("-E"))?;

        let received = dir.join("cloud.received");
        let subscriber =
            program("mosquitto_sub")?.args(arguments.split(' ')).stdout(File::create(&received)?).spawn()?;
        Ok(Self { port, received, _processes: [Process(subscriber), broker] })
    }

    pub(super) fn wait_for_messages(&self, count: u64) -> Result<()> {
        let bytes = count * PAYLOAD.len() as u64;
        wait_for("the forwarded messages", || (fs::metadata(&self.received).ok()?.len() >= bytes).then_some(()))
    }
}

/// A client that publishes at QoS 1. Unlike mosquitto_pub, it can choose the number of messages in flight.
pub(super) struct Publisher {
    stream: BufReader<TcpStream>,
    pub(super) sent: u64,
}

impl Publisher {
    pub(super) fn connect(port: u16) -> Result<Self> {
        const CONNECT: &[u8] = b"\x10\x0c\0\x04MQTT\x04\x02\0\0\0\0";

        let mut stream = wait_for("the bridge", || TcpStream::connect(("127.0.0.1", port)).ok())?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.write_all(CONNECT)?;
        stream.read_exact(&mut [0; 4])?;
        Ok(Self { stream: BufReader::new(stream), sent: 0 })
    }

    /// Sends `count` readings, and then waits for their acknowledgements.
    pub(super) fn publish(&mut self, count: u16) -> Result<()> {
        const PUBLISH: &[u8] = b"\x32\x70\0\x08meters/1";
        const PUBACK: u8 = 0x40;

        let packets: Vec<_> = (1..=count).map(|id| [PUBLISH, &id.to_be_bytes(), &PAYLOAD].concat()).collect();
        self.stream.get_mut().write_all(&packets.concat())?;

        for _ in 0..count {
            let mut response = [0; 4];
            self.stream.read_exact(&mut response)?;
            ensure!(response[0] == PUBACK, "the bridge responded with {response:?} instead of PUBACK");
        }
        self.sent += u64::from(count);
        Ok(())
    }
}

fn program(name: &str) -> Result<Command> {
    find_program(name).map(Command::new).with_context(|| format!("{name} is missing; run `cargo xtask setup`"))
}

fn wait_for<T>(what: &str, poll: impl Fn() -> Option<T>) -> Result<T> {
    let started = Instant::now();
    loop {
        if let Some(value) = poll() {
            return Ok(value);
        }
        ensure!(started.elapsed() < TIMEOUT, "timed out waiting for {what}");
        sleep(Duration::from_millis(5));
    }
}
