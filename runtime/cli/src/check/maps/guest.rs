//! Runs `modbus check`, so that the workstation and the node use the same parser.

use std::fs;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use husk_engine::{ContainerConfig, Engine, EngineConfig, Image, Log, Mount, Stream};
use husk_images::ImageTable;

use super::{DEFAULT_KEY, IMAGE, Map, Origin, Verdict};
use crate::cache_dir::{VARIABLE, default_cache_dir};

/// The directory of the map in the container.
const DIRECTORY: &str = "/checked";
const MEMORY_LIMIT: u64 = 256 << 20;
const TIMEOUT: Duration = Duration::from_secs(120);

/// Validates a map in a container that has no network and no peripherals.
pub(super) fn validate(map: &Map) -> Result<Verdict> {
    let directory = tempfile::tempdir().context("cannot create a temporary directory")?;
    fs::write(directory.path().join(DEFAULT_KEY), &map.content).context("cannot write a temporary file")?;

    let module = ImageTable::new(Vec::new()).resolve(IMAGE, directory.path()).ok();
    let mut config = ContainerConfig::new(Image::open(module.context("this build lacks the image modbus")?)?);
    config.command = vec![IMAGE.into(), "check".into(), format!("{DIRECTORY}/{DEFAULT_KEY}")];
    config.mounts = vec![Mount::new(directory.path(), DIRECTORY, true)];
    config.network = false;
    config.memory_limit = Some(MEMORY_LIMIT);
    if let Origin::Mounted(claims) = &map.origin {
        config.env.push(("CHECK_CLAIMS".into(), claims.join(",")));
    }

    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(run(config))
}

async fn run(config: ContainerConfig) -> Result<Verdict> {
    let configured = std::env::var_os(VARIABLE).filter(|dir| !dir.is_empty()).map(Into::into);
    let create = |cache_dir| Engine::new(EngineConfig { cache_dir, workers: 1, ..EngineConfig::default() });
    let engine = create(configured.or_else(default_cache_dir)).or_else(|_| create(None))?;
    engine.prepare(&config.image).await?;

    let log = Log::default();
    let container = engine.start(config, log.clone()).await?;
    let outcome = tokio::time::timeout(TIMEOUT, container.wait()).await.context("`modbus check` did not end")?;

    let lines = log.lines().into_iter().filter(|line| line.stream == Stream::Stderr);
    let messages: Vec<String> = lines.map(|line| message(&line.text)).collect();
    match outcome.exit_code() {
        0 => Ok(Verdict::Valid { hints: messages }),
        1 => Ok(Verdict::Invalid(messages.join("; "))),
        code => bail!("`modbus check` exited with code {code}"),
    }
}

/// Returns a log line without its level, and without the path that exists only in the container.
fn message(line: &str) -> String {
    let text = line.trim_start_matches("ERROR ").trim_start_matches("WARN ").trim_start();
    text.replace(&format!("{DIRECTORY}/{DEFAULT_KEY}"), "the register map")
}
