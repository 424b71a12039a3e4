//! `cargo xtask kubelet`: records how a real kubelet runs generated pods.

use std::num::NonZeroU32;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use husk_prerequisites::find_program;
use pico_args::Arguments;

use crate::run::{cache_dir, output, root, run, target_dir};
use crate::{Task, reject_extra_args, setup};

pub(crate) const TASK: Task = Task {
    name: "kubelet",
    summary: "Record generated pods on a real kubelet, for the tests that compare Husk with it",
    help: "\
Usage: cargo xtask kubelet [--pods COUNT] [--seed FIRST] [--out DIRECTORY]

Generates COUNT pods (default: 532) from consecutive seeds (default: from 1008), plays them on a
kubelet in private namespaces, and writes DIRECTORY/recording.jsonl.gz (default: tests/kubelet).
The logs are in target/kubelet. Needs root on Linux, an idle machine and about 12 minutes.

etcd, the Kubernetes servers and gRPC for Python are installed into ~/.cache/husk if necessary.

For a trial:
  cargo xtask kubelet --pods 28 --seed 5000 --out target/trial
  HUSK_KUBELET_RECORDING=target/trial cargo test -p husk-sim recorded_pods_agree",
    run: record,
};

const DEFAULT_PODS: u32 = 532;
const DEFAULT_SEED: u32 = 1008;
const REQUIREMENTS: [&str; 2] = ["grpcio==1.86.1", "protobuf==7.37.1"];

fn record(mut arguments: Arguments) -> Result<()> {
    let sources = root().join("tests/kubelet");
    let pods = arguments.opt_value_from_str("--pods").context("--pods: expected a positive number")?;
    let pods = pods.map_or(DEFAULT_PODS, NonZeroU32::get);
    let seed: u32 =
        arguments.opt_value_from_str("--seed").context("--seed: expected a number")?.unwrap_or(DEFAULT_SEED);
    let out: Option<PathBuf> = arguments.opt_value_from_str("--out").context("--out: expected a directory")?;
    reject_extra_args(arguments)?;

    setup::control_plane()?;
    let mut recorder = Command::new(python()?);
    recorder.arg("-B").arg(sources.join("record.py"));
    recorder.arg(format!("--pods={pods}")).arg(format!("--seed={seed}"));
    recorder.arg("--out").arg(out.unwrap_or(sources)).arg("--logs").arg(target_dir().join("kubelet"));
    for name in ["kube-apiserver", "etcd"] {
        let program = find_program(name).with_context(|| format!("{name} is missing; run `cargo xtask setup`"))?;
        recorder.arg(format!("--{name}")).arg(program);
    }
    run(&mut recorder)
}

/// Returns a Python interpreter with the [`REQUIREMENTS`], and installs them into the cache first if necessary.
fn python() -> Result<PathBuf> {
    let environment = cache_dir()?.join(format!("python-{}", REQUIREMENTS.join("-").replace("==", "-")));
    let python = environment.join("bin/python");
    if output(Command::new(&python).args(["-c", "import grpc, google.protobuf"])).is_err() {
        setup::python_environment(&environment, &REQUIREMENTS)?;
    }
    Ok(python)
}
