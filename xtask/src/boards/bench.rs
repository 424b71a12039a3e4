//! `cargo xtask boards bench` for Linux boards: counts the instructions of guests in the board's own binary.
//!
//! With `-icount shift=0`, QEMU advances the board's clock by one nanosecond per instruction. The times that the guests
//! log therefore include the kernel and the agent.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::json;

use super::husk::Flavour;
use super::image::{self, Image};
use super::machine::{self, Start};
use super::peers::{self, Counts};
use super::{Board, data};
use crate::compute::{programs, results};
use crate::guests;
use crate::run::{build, run, run_quietly, target_dir, workspace};

/// Interval between questions to the console. It is long because the instructions of an answer may be counted.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Timeout for one boot with all its guests.
const TIMEOUT: Duration = Duration::from_secs(900);

/// Builds the board, and prints the speed of translated code on a 32-bit CPU or the cost of metering on a 64-bit one.
pub(super) fn measure(board: &Board) -> Result<()> {
    ensure!(board.is_testable() && board.uefi().is_none(), "only the virt boards and microcontrollers can be measured");
    machine::install(board)?;
    let dir = target_dir().join("bench").join(&board.name);
    let bench = Bench { board, image: image::build_for_tests(board, Flavour::RunOnly)?, husk: build("husk")?, dir };

    if board.target.starts_with("armv7") { bench.translation() } else { bench.metering() }
}

struct Bench<'a> {
    board: &'a Board,
    image: Image,
    husk: PathBuf,
    dir: PathBuf,
}

impl Bench<'_> {
    fn translation(&self) -> Result<()> {
        guests::build_for_mcu()?;
        let modules = [guests::dir().join("mcu-compute.wasm")];
        let count = |flags: &[&str]| -> Result<Counts> {
            let log = self.run_pod(&modules, self.bundle_builder().args(flags))?;
            Ok(Counts { bytes: fs::metadata(self.bundle())?.len(), results: peers::parse(&log, 1000) })
        };

        peers::compare(&self.board.target, &self.dir, count(&[])?, count(&["--native"])?)
    }

    fn metering(&self) -> Result<()> {
        let modules = Vec::from_iter(programs::build()?.into_iter().map(|suite| suite.module));
        run_quietly(workspace("build").args(["--example", "unmetered"]))?;
        let mut unmetered = Command::new(target_dir().join("debug/examples/unmetered"));
        unmetered.arg(&self.board.code).arg(self.bundle());

        let logs = [self.run_pod(&modules, &mut unmetered)?, self.run_pod(&modules, &mut self.bundle_builder())?];
        println!("\n{}: instructions relative to unmetered code", self.board.name);
        results::print_ratios(&["Husk"], &results::parse_all(&logs)?);
        Ok(())
    }

    fn bundle(&self) -> PathBuf {
        self.dir.join("data/bundles/pods.tar")
    }

    fn bundle_builder(&self) -> Command {
        let mut husk = Command::new(&self.husk);
        husk.args(["bundle", "build", "--fuel-counter=husk", "--target", &self.board.code, "-o"]).arg(self.bundle());
        husk
    }

    /// Runs the modules one after the other, and returns their logs. `builder` makes a bundle of the manifest `pod.json`.
    fn run_pod(&self, modules: &[PathBuf], builder: &mut Command) -> Result<String> {
        let data = self.dir.join("data");
        let _ = fs::remove_dir_all(&self.dir);
        ["bundles", "trust.d"].iter().try_for_each(|name| fs::create_dir_all(data.join(name)))?;

        builder.arg("pod.json").current_dir(&self.dir);
        let mut containers = Vec::new();
        for (index, module) in modules.iter().enumerate() {
            builder.arg(format!("--image=c{index}={}", module.display()));
            containers.push(json!({"name": format!("c{index}"), "image": format!("c{index}")}));
        }
        let spec = json!({"restartPolicy": "Never", "containers": [containers.pop()], "initContainers": containers});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "compute"}, "spec": spec});
        fs::write(self.dir.join("pod.json"), pod.to_string())?;
        run(builder)?;

        let (private, public) = data::keys(&self.husk)?;
        fs::copy(public, data.join("trust.d/key.pem"))?;
        run(Command::new(&self.husk).args(["bundle", "sign", "--key"]).arg(private).arg(self.bundle()))?;
        self.image.make_disk(self.board, Some(&data))?;

        let mut console = Console::boot(self.board, &self.image, &self.dir)?;
        console.wait_for_pod()?;
        (0..modules.len()).map(|index| console.ask(&format!("logs compute-husk -c c{index}"))).collect()
    }
}

/// The console of a running board, which is turned off on drop.
struct Console {
    emulator: Child,
    log: PathBuf,
}

impl Console {
    fn boot(board: &Board, image: &Image, dir: &Path) -> Result<Self> {
        let disk = format!("file={}", image.disk.display());
        let command = machine::command(board, image, Start::Direct);
        let log = dir.join("console.log");

        let mut emulator = Command::new(&command[0]);
        emulator.args(command[1..].iter().map(|argument| argument.replace("file=DISK", &disk)));
        emulator.args(["-m", "512M", "-smp", "1", "-nic", "none", "-icount", "shift=0"]);
        let emulator = emulator.stdin(Stdio::piped()).stdout(File::create(&log)?).spawn();
        Ok(Self { emulator: emulator.with_context(|| format!("could not start {}", command[0]))?, log })
    }

    fn wait_for_pod(&mut self) -> Result<()> {
        let started = Instant::now();
        // A serial port that receives text before its driver has started may stay deaf.
        while !String::from_utf8_lossy(&fs::read(&self.log)?).contains("the agent is ready") {
            ensure!(started.elapsed() < TIMEOUT, "the board has not booted; see {}", self.log.display());
            sleep(POLL_INTERVAL);
        }

        loop {
            let answer = self.ask("get pods -o jsonpath={.items[0].status.phase}")?;
            if answer.contains("Succeeded") {
                return Ok(());
            }

            let may_succeed = !answer.contains("Failed") && started.elapsed() < TIMEOUT;
            ensure!(may_succeed, "the pod has not succeeded; see {}", self.log.display());
        }
    }

    /// Types a command, and returns the output of the next seconds.
    fn ask(&mut self, command: &str) -> Result<String> {
        let known = fs::read(&self.log)?.len();
        writeln!(self.emulator.stdin.as_mut().context("no console")?, "{command}")
            .context("the emulator has exited")?;

        sleep(POLL_INTERVAL);
        Ok(String::from_utf8_lossy(&fs::read(&self.log)?[known..]).into_owned())
    }
}

impl Drop for Console {
    fn drop(&mut self) {
        let _ = self.emulator.kill().and_then(|()| self.emulator.wait());
    }
}
