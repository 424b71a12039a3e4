//! Benchmarks the engine alone: container start time, memory per idle container, SIGKILL latency, and wasmtime's
//! allocators.
//!
//! `cargo run --profile dist -p husk-engine --example density [COUNT] [RESERVATION_IN_MIB]`

use std::time::{Duration, Instant};

use husk_engine::{Container, ContainerConfig, Engine, EngineConfig, Image, Log};

/// Prints "up" and sleeps for a year.
const IDLE: &str = r#"(module
    (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
    (import "wasi_snapshot_preview1" "poll_oneoff" (func $poll (param i32 i32 i32 i32) (result i32)))
    (memory (export "memory") 17)
    (data (i32.const 0) "up\n")
    (func (export "_start")
        (i32.store (i32.const 512) (i32.const 0))
        (i32.store (i32.const 516) (i32.const 3))
        (drop (call $write (i32.const 1) (i32.const 512) (i32.const 1) (i32.const 520)))
        (i32.store (i32.const 1040) (i32.const 1))
        (i64.store (i32.const 1048) (i64.const 31536000000000000))
        (drop (call $poll (i32.const 1024) (i32.const 2048) (i32.const 1) (i32.const 4096)))))"#;

/// Loops forever.
const BUSY: &str = r#"(module (func (export "_start") (loop $l (br $l))))"#;

/// Number of slots in wasmtime's default pool.
const MAX_POOLED: usize = 1000;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let count: usize = arguments.next().map_or(Ok(1000), |text| text.parse())?;
    let memory_reservation = arguments.next().map(|text| text.parse::<u64>()).transpose()?.map(|mib| mib << 20);
    let engine = Engine::new(EngineConfig { memory_reservation, ..EngineConfig::default() })?;
    let directory = tempfile::tempdir()?;
    let open = |name: &str, text: &str| {
        let path = directory.path().join(name);
        std::fs::write(&path, text)?;
        Ok::<_, Box<dyn std::error::Error>>(Image::open(path)?)
    };
    let (idle, busy) = (open("idle.wat", IDLE)?, open("busy.wat", BUSY)?);

    let before = Instant::now();
    engine.prepare(&idle).await?;
    println!("cold: compiled in {:?}", before.elapsed());
    engine.prepare(&busy).await?;

    let one = start(&engine, &idle).await?;
    let resident_before = resident()?;
    let mut starts = Vec::with_capacity(count);
    let mut containers = vec![one];
    for _ in 0..count {
        let before = Instant::now();
        containers.push(start(&engine, &idle).await?);
        starts.push(before.elapsed());
    }
    let resident_after = resident()?;
    report("warm start to first line", &mut starts);
    println!("memory of an idle container: {} KiB of {count}", (resident_after - resident_before) / count as u64);

    let mut kills = Vec::new();
    for _ in 0..200 {
        let container = engine.start(ContainerConfig::new(busy.clone()), Log::default()).await?;
        tokio::time::sleep(Duration::from_millis(1)).await;
        let before = Instant::now();
        container.kill();
        container.wait().await;
        kills.push(before.elapsed());
    }
    report("KILL of an endless loop", &mut kills);

    let mut kills = Vec::new();
    for container in containers {
        let before = Instant::now();
        container.kill();
        container.wait().await;
        kills.push(before.elapsed());
    }
    report("KILL of a sleeping guest", &mut kills);
    println!("resident after all have ended: {} KiB more than with one", resident()?.saturating_sub(resident_before));

    for (label, is_pooled, is_copy_on_write) in
        [("on demand", false, true), ("on demand, no copy-on-write", false, false), ("pooled", true, true)]
    {
        let mut config = wasmtime::Config::new();
        config.memory_init_cow(is_copy_on_write);
        if is_pooled {
            config.allocation_strategy(wasmtime::PoolingAllocationConfig::new());
        }
        report(&format!("instantiation alone, {label}"), &mut instantiate(&config, count).await?);
    }
    Ok(())
}

/// Returns the times that wasmtime takes to start instances of the idle guest, with imports that return at once. The
/// instances stay alive, as those of pods do.
async fn instantiate(config: &wasmtime::Config, count: usize) -> Result<Vec<Duration>, Box<dyn std::error::Error>> {
    let engine = wasmtime::Engine::new(config)?;
    let module = wasmtime::Module::new(&engine, wat::parse_str(IDLE)?)?;
    let mut linker = wasmtime::Linker::new(&engine);
    for name in ["fd_write", "poll_oneoff"] {
        linker.func_wrap("wasi_snapshot_preview1", name, |_: i32, _: i32, _: i32, _: i32| 0)?;
    }
    let (linked, mut stores, mut times) = (linker.instantiate_pre(&module)?, Vec::new(), Vec::new());
    for _ in 0..count.min(MAX_POOLED) {
        let before = Instant::now();
        let mut store = wasmtime::Store::new(&engine, ());
        let instance = linked.instantiate_async(&mut store).await?;
        instance.get_typed_func::<(), ()>(&mut store, "_start")?.call_async(&mut store, ()).await?;
        times.push(before.elapsed());
        stores.push(store);
    }
    Ok(times)
}

async fn start(engine: &Engine, image: &Image) -> Result<Container, Box<dyn std::error::Error>> {
    let log = Log::default();
    let container = engine.start(ContainerConfig::new(image.clone()), log.clone()).await?;
    log.follow().next().await;
    Ok(container)
}

fn report(what: &str, times: &mut [Duration]) {
    times.sort();
    let at = |share: f64| times[((times.len() - 1) as f64 * share) as usize];
    println!("{what}: median {:?}, p99 {:?}, max {:?}", at(0.5), at(0.99), at(1.0));
}

/// Resident memory of this process in KiB.
fn resident() -> Result<u64, Box<dyn std::error::Error>> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).ok_or("no VmRSS in /proc/self/status")?;
    Ok(line.trim().trim_end_matches(" kB").parse()?)
}
