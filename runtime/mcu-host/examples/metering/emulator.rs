//! Runs a flash image under QEMU with a clock that counts instructions.

use std::fs;
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use husk_mcu_host::{Address, Link};
use husk_mcu_wire::message::{Line, Subject, Tail};

/// Each instruction advances the board's clock by 2 to the power of this value, in nanoseconds.
const ICOUNT_SHIFT: u32 = 5;
/// Interval between requests to the board. It is long because the instructions that serve a request are counted too.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for all programs of one boot.
const TIMEOUT: Duration = Duration::from_secs(120);
/// Part of wasmtime's error message for code that was compiled without fuel.
const REJECTION: &[u8] = b"compiled without fuel support";

/// The result of one program on the board.
pub(crate) struct Measurement {
    pub(crate) checksum: u32,
    pub(crate) instructions: u64,
}

/// A QEMU process, which is killed on drop.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// A running board.
pub(crate) struct Emulator {
    link: Link,
    _process: Process,
}

impl Emulator {
    pub(crate) fn boot(program: &str, options: &[String], flash: &[u8]) -> Result<Self> {
        fs::write("flash.bin", flash)?;
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let address = Address::Tcp(listener.local_addr()?.to_string());
        let mut qemu = Command::new(program);
        qemu.args(options).args(["-icount", &format!("shift={ICOUNT_SHIFT}")]).stdin(OwnedFd::from(listener));
        qemu.args(["-chardev", "socket,id=line,fd=0,server=on,wait=off,nodelay=on", "-serial", "chardev:line"]);
        let process = Process(qemu.spawn().with_context(|| format!("could not start {program}"))?);
        Ok(Self { link: Link::open(&address)?, _process: process })
    }

    /// Waits until the guest has logged the results of `count` programs.
    pub(crate) fn measurements(mut self, count: usize) -> Result<Vec<Measurement>> {
        let start = Instant::now();
        loop {
            let results = self.poll_log()?;
            if results.len() == count {
                return Ok(results);
            }
            ensure!(start.elapsed() < TIMEOUT, "only {} of {count} programs finished", results.len());
        }
    }

    /// Waits until the pod's status shows that the engine rejected its code for the lack of fuel.
    pub(crate) fn expect_rejection(mut self) -> Result<()> {
        let start = Instant::now();
        while start.elapsed() < TIMEOUT {
            ensure!(self.poll_log()?.is_empty(), "the guest ran");
            if self.link.read(Subject::Record(0))?.windows(REJECTION.len()).any(|bytes| bytes == REJECTION) {
                return Ok(());
            }
        }
        bail!("the board did not report a rejection")
    }

    fn poll_log(&mut self) -> Result<Vec<Measurement>> {
        std::thread::sleep(POLL_INTERVAL);
        let log = self.link.read(Subject::Log(0, 0))?;
        let (_, lines): Tail<'_, Line<'_>> = postcard::from_bytes(&log)?;
        lines.iter().map(|line| parse(line.text)).collect()
    }
}

/// Parses a log line, which consists of a checksum and a duration in microseconds.
fn parse(line: &[u8]) -> Result<Measurement> {
    let line = str::from_utf8(line)?.trim_end();
    let (checksum, micros) = line.split_once(' ').with_context(|| format!("unexpected log line {line:?}"))?;
    Ok(Measurement { checksum: checksum.parse()?, instructions: (micros.parse::<u64>()? * 1000) >> ICOUNT_SHIFT })
}
