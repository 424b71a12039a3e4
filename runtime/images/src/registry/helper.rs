//! Asks one of Docker's credential helpers for a login.

use std::io::{Read as _, Write as _};
use std::process::{Command, Stdio};

use serde::Deserialize;

/// Maximum size of a helper's output in bytes.
const MAX_OUTPUT: u64 = 1 << 20;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Answer {
    username: String,
    secret: String,
}

/// Returns the user name and the secret that `docker-credential-NAME` has for a registry.
pub(super) fn ask(name: &str, registry: &str) -> Result<(String, String), String> {
    let program = format!("docker-credential-{name}");
    if name.contains('/') {
        return Err(format!("`{program}` is not the name of a program"));
    }
    let mut command = Command::new(&program);
    let started = command.arg("get").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
    let mut child =
        started.map_err(|error| format!("cannot run {program}: {error}; install it, or pass --creds-file"))?;

    // A helper that exits early reports the reason itself.
    let _ = child.stdin.take().map(|mut input| input.write_all(registry.as_bytes()));
    let mut output = Vec::new();
    let _ = child.stdout.take().map(|pipe| pipe.take(MAX_OUTPUT).read_to_end(&mut output));
    let _ = child.wait();

    let answer = serde_json::from_slice::<Answer>(&output);
    answer.map(|answer| (answer.username, answer.secret)).map_err(|_| format!("{program} has no login for {registry}"))
}
