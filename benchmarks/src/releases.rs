//! The service that a good release and a crashing one cost, as a client of one of ten pods sees it.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use xtask::run::{run_quietly, target_dir};

use super::running_agent::{BenchAgent, PODS};
use super::sample::Sample;

const POD_COUNT: usize = 10;
const REQUEST_INTERVAL: Duration = Duration::from_millis(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Code {
    Serves,
    Crashes,
}

struct Site<'a> {
    husk: &'a Path,
    agent: BenchAgent,
    /// The host port of the pod that changes.
    port: u16,
}

/// Runs the benchmark and prints its table.
pub(super) fn measure(husk: &Path, runs: usize) -> Result<()> {
    let port = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?.port();
    let mut site = Site { husk, agent: BenchAgent::new(husk)?, port };
    site.agent.start()?;
    site.ship(0, Code::Serves)?;

    println!("\n| Release | Time without service | Replaced pods of {POD_COUNT} |\n|---|---|---|");
    let mut version = 0;
    for (label, code) in [("Good", Code::Serves), ("Crashes at its start", Code::Crashes)] {
        let before = site.containers()?;
        let mut gaps = Vec::new();
        for _ in 0..runs.max(1) {
            version += 1;
            gaps.push(site.ship(version, code)?);
        }

        println!("| {label} | {} | {} |", Sample::from(gaps), before.difference(&site.containers()?).count());
    }
    Ok(())
}

impl Site<'_> {
    /// Imports a release, and returns the longest time between two responses until its verdict.
    fn ship(&self, version: usize, code: Code) -> Result<Duration> {
        let dir = target_dir().join("bench");
        let pods = Vec::from_iter((0..POD_COUNT).map(|index| self.pod(index, version, code).to_string()));
        fs::write(dir.join("release.yaml"), pods.join("\n---\n"))?;

        let mut build = Command::new(self.husk);
        build.current_dir(&dir).args(["bundle", "build", "release.yaml", "--name", "site", "-o", "release.tar"]);
        build.args(["-i", "web=../guests/hello-http.wasm"]).stdout(Stdio::null());
        run_quietly(build.args(["-i", "crasher=../guests/crasher.wasm"].iter().filter(|_| code == Code::Crashes)))?;

        let mut import = Command::new(self.husk);
        import.current_dir(&dir).args(["bundle", "import", "release.tar", "--wait", "--data-dir"]);
        let mut import = import.arg(self.agent.data_dir()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;

        let mut served = Instant::now();
        let mut gap = Duration::ZERO;
        loop {
            gap = gap.max(served.elapsed());
            if self.request().is_ok_and(|response| response.starts_with(b"HTTP/1.1 200")) {
                gap = gap.max(served.elapsed());
                served = Instant::now();
            }

            if let Some(status) = import.try_wait()? {
                ensure!(status.success() == (code == Code::Serves), "the import of version {version}: {status}");
                return Ok(gap);
            }
            std::thread::sleep(REQUEST_INTERVAL);
        }
    }

    fn pod(&self, index: usize, version: usize, code: Code) -> Value {
        let mut container = json!({"name": "app", "image": "web", "ports": [{"containerPort": 8080}]});
        if index == 0 {
            container["ports"][0]["hostPort"] = self.port.into();
            container["env"] = json!([{"name": "VERSION", "value": version.to_string()}]);
        }
        if index == 0 && code == Code::Crashes {
            container["image"] = "crasher".into();
            container["args"] = json!(["exit", "1"]);
        }

        // The time of the trial affects only the duration of the benchmark.
        let metadata = json!({"name": format!("web-{index}"), "annotations": {"husk.dev/trial": "2s"}});
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"containers": [container]}})
    }

    fn request(&self) -> io::Result<Vec<u8>> {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port))?;
        stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
        stream.write_all(b"GET / HTTP/1.1\r\nHost: web\r\nConnection: close\r\n\r\n")?;

        let mut response = Vec::new();
        stream.read_to_end(&mut response)?;
        Ok(response)
    }

    /// Returns the identities of the containers.
    fn containers(&self) -> Result<BTreeSet<String>> {
        let list: Value = serde_json::from_str(&self.agent.request("GET", PODS, None)?)?;
        let id = |pod: &Value| format!("{} {}", pod["metadata"]["uid"], pod["status"]["containerStatuses"][0]["state"]);
        Ok(list["items"].as_array().into_iter().flatten().map(id).collect())
    }
}
