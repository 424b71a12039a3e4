//! Measures how accurately CPU limits and requests are enforced.
//!
//! `cargo run --profile dist --workspace --example shares [SECONDS]`

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use husk_core::cpu::CpuShare;
use husk_engine::{Container, ContainerConfig, Engine, EngineConfig, Image, Log};

type Error = Box<dyn std::error::Error>;

const LOOP: &str = r#"(module (memory (export "memory") 1) (func (export "_start") (loop $l (br $l))))"#;

/// CPU limits in millicores.
const LIMITS: [u64; 6] = [50, 100, 250, 500, 900, 1000];

/// Number of competing CPU-bound guests without a limit, per CPU.
const OTHERS: usize = 2;

#[tokio::main]
async fn main() -> Result<(), Error> {
    let seconds: u64 = std::env::args().nth(1).map_or(Ok(10), |text| text.parse())?;
    let time = Duration::from_secs(seconds);
    let cpus = std::thread::available_parallelism()?.get();
    println!("CPU usage over {seconds} s, in millicores ({cpus} CPUs)");
    let cgroup = Cgroup::new();
    println!(
        "  limit     alone  among {} others{}",
        OTHERS * cpus,
        if cgroup.is_some() { "  native under cfs quota" } else { "" }
    );
    for limit in LIMITS {
        let share = CpuShare { request: limit, limit: Some(limit) };
        let alone = measure_millicores(&new_engine(cpus)?, &[share], 0, time).await?[0];
        let others = measure_millicores(&new_engine(cpus)?, &[share], OTHERS * cpus, time).await?[0];
        let native = cgroup.as_ref().map(|cgroup| cgroup.measure_millicores(limit, time)).transpose()?;
        let native = native.map_or_else(String::new, |native| format!("  {native:>8.1}"));
        println!("  {limit:>5}  {alone:>8.1}  {others:>14.1}{native}");
    }
    println!("requests 1:2:4, all CPU-bound");
    for (threads, each) in [(1, 1), (cpus, cpus)] {
        let shares: Vec<CpuShare> =
            [100, 200, 400].into_iter().flat_map(|request| vec![CpuShare { request, limit: None }; each]).collect();
        let used = measure_millicores(&new_engine(threads)?, &shares, 0, time).await?;
        let sums: Vec<f64> = used.chunks(each).map(|of_one| of_one.iter().sum()).collect();
        println!("  {each} of each on {threads} threads: 1 : {:.3} : {:.3}", sums[1] / sums[0], sums[2] / sums[0]);
    }
    println!(
        "throughput of {} guests relative to the defaults, medians of 5 interleaved runs (min to max)",
        OTHERS * cpus
    );
    let slice = EngineConfig::default().slice;
    for (slice, workers) in [(slice / 10, cpus), (slice * 10, cpus), (slice, 1), (slice, cpus * 2)] {
        let mut ratios = Vec::new();
        for _ in 0..5 {
            let other =
                fuel_per_second(EngineConfig { slice, workers, ..EngineConfig::default() }, OTHERS * cpus).await?;
            ratios.push(other / fuel_per_second(EngineConfig::default(), OTHERS * cpus).await?);
        }
        ratios.sort_by(f64::total_cmp);
        println!(
            "  slices of {slice:>7} on {workers} threads: {:.2} ({:.2} to {:.2})",
            ratios[2], ratios[0], ratios[4]
        );
    }
    Ok(())
}

/// Returns the fuel that the given number of guests consume per second.
async fn fuel_per_second(config: EngineConfig, guests: usize) -> Result<f64, Error> {
    let (engine, file) = (Engine::new(config)?, tempfile::NamedTempFile::new()?);
    fs::write(file.path(), LOOP)?;
    let mut all = Vec::new();
    for _ in 0..guests {
        all.push(engine.start(ContainerConfig::new(Image::open(file.path())?), Log::default()).await?);
    }
    let burnt = || all.iter().map(Container::fuel).sum::<u64>();
    let (before, started) = (burnt(), Instant::now());
    tokio::time::sleep(Duration::from_millis(500)).await;
    Ok((burnt() - before) as f64 / started.elapsed().as_secs_f64())
}

fn new_engine(workers: usize) -> Result<Engine, Error> {
    Ok(Engine::new(EngineConfig { workers, ..EngineConfig::default() })?)
}

/// Returns each guest's CPU usage in millicores, while `others` more guests compete.
async fn measure_millicores(
    engine: &Engine,
    shares: &[CpuShare],
    others: usize,
    time: Duration,
) -> Result<Vec<f64>, Error> {
    let file = tempfile::NamedTempFile::new()?;
    fs::write(file.path(), LOOP)?;
    let image = Image::open(file.path())?;
    let start = async |cpu: CpuShare| -> Result<Container, Error> {
        let mut config = ContainerConfig::new(image.clone());
        config.cpu = cpu;
        let container = engine.start(config, Log::default()).await?;
        Ok(container)
    };
    let mut crowd = Vec::new();
    for _ in 0..others {
        crowd.push(start(CpuShare { request: 100, limit: None }).await?);
    }
    let mut measured = Vec::new();
    for share in shares {
        measured.push(start(*share).await?);
    }
    tokio::time::sleep(Duration::from_millis(500)).await;
    let sample = || measured.iter().map(|container| container.cpu().cpu).collect::<Vec<_>>();
    let (started, before) = (Instant::now(), sample());
    tokio::time::sleep(time).await;
    let (after, took) = (sample(), started.elapsed());
    crowd.iter().chain(&measured).for_each(Container::kill);
    for container in crowd.iter().chain(&measured) {
        container.wait().await;
    }
    Ok(before.iter().zip(after).map(|(before, after)| millicores(after - *before, took)).collect())
}

fn millicores(used: Duration, of: Duration) -> f64 {
    used.as_secs_f64() / of.as_secs_f64() * 1000.0
}

/// A cgroup for a native process, if this user may create one.
struct Cgroup {
    dir: PathBuf,
    /// Whether it is in the unified (v2) hierarchy.
    is_v2: bool,
}

impl Cgroup {
    fn new() -> Option<Self> {
        let name = format!("husk-bench-{}", std::process::id());
        let places = [("/sys/fs/cgroup", true, "cpu.max"), ("/sys/fs/cgroup/cpu", false, "cpu.cfs_quota_us")];
        places.into_iter().find_map(|(place, is_v2, file)| {
            let dir = Path::new(place).join(&name);
            fs::create_dir(&dir).ok()?;
            let cgroup = Self { dir, is_v2 };
            cgroup.dir.join(file).exists().then_some(cgroup)
        })
    }

    /// Returns the CPU usage of an endless loop under the limit, in millicores.
    fn measure_millicores(&self, limit: u64, time: Duration) -> Result<f64, Error> {
        let quota = limit * 100;
        match self.is_v2 {
            true => fs::write(self.dir.join("cpu.max"), format!("{quota} 100000"))?,
            false => {
                fs::write(self.dir.join("cpu.cfs_period_us"), "100000")?;
                fs::write(self.dir.join("cpu.cfs_quota_us"), quota.to_string())?;
            }
        }
        let mut process = Command::new("sh").args(["-c", "while :; do :; done"]).stdin(Stdio::null()).spawn()?;
        let pid = process.id();
        let measured = || -> Result<f64, Error> {
            fs::write(self.dir.join("cgroup.procs"), pid.to_string())?;
            std::thread::sleep(Duration::from_millis(500));
            let (started, before) = (Instant::now(), process_cpu_time(pid)?);
            std::thread::sleep(time);
            Ok(millicores(process_cpu_time(pid)? - before, started.elapsed()))
        };
        let result = measured();
        process.kill()?;
        process.wait()?;
        result
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        // The cgroup is empty. If removal fails, it is left behind.
        let _ = fs::remove_dir(&self.dir);
    }
}

/// Returns the CPU time that a process has used.
fn process_cpu_time(pid: u32) -> Result<Duration, Error> {
    let text = fs::read_to_string(format!("/proc/{pid}/schedstat"))?;
    let nanos = text.split(' ').next().ok_or("no time")?.parse()?;
    Ok(Duration::from_nanos(nanos))
}
