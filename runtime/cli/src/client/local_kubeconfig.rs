//! `husk kubeconfig --local`: connects kubectl to the agent on this machine.
//!
//! kubectl cannot use a Unix socket. It runs this binary as a credential plugin, which obtains a token and a loopback
//! port through the socket. Only users of the socket get access, and the kubeconfig holds no secret.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use clap::Args;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::ClientCommand;
use super::connection::{ApiRequest, Connection};
use super::failure::Failure;
use super::output::{line, text};
use super::resources::items;

const DEFAULT_CONTEXT: &str = "husk-local";
/// The version of the plugin protocol. `v1` needs a field that older versions of `kubectl config` cannot set.
const PLUGIN_API: &str = "client.authentication.k8s.io/v1beta1";
/// The flag with which kubectl runs the plugin. It also identifies the entries that this command may replace.
const PLUGIN_FLAG: &str = "--credential-for-port";
/// Timeout for the agent's response.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Time after which a long-running client runs the plugin again, which reopens the port of a restarted agent.
const RENEWAL: Duration = Duration::from_secs(60);

/// The flags of `husk kubeconfig` for an agent on this machine.
#[derive(Args)]
#[command(next_help_heading = "Local agent")]
pub(crate) struct LocalKubeconfig {
    /// Add a context for the agent on this machine to kubectl's configuration, and switch to it
    #[arg(long, conflicts_with_all = ["credentials", "server", "user", "role", "duration", "data_dir", "board", "existing"])]
    pub(crate) local: bool,
    /// Name of that context (default: husk-local)
    #[arg(long, value_name = "NAME", conflicts_with_all = ["server", "existing"], value_parser = parse_context)]
    context: Option<String>,
    /// Print a kubeconfig instead of changing kubectl's configuration
    #[arg(long, conflicts_with_all = ["server", "existing"])]
    print: bool,
    /// The agent's Unix socket (default: $HUSK_SOCKET, or else the same as for `husk agent`)
    #[arg(long, value_name = "PATH", conflicts_with_all = ["server", "existing"])]
    socket: Option<PathBuf>,
    /// Internal: open this port, and print its token for kubectl
    #[arg(long, value_name = "PORT", hide = true)]
    credential_for_port: Option<u16>,
}

/// A cluster, a user and a context of the same name.
struct Entries<'a> {
    name: &'a str,
    server: String,
    /// The certificate of the agent's CA, in PEM.
    authority: &'a str,
    plugin: String,
    plugin_args: [String; 4],
}

impl LocalKubeconfig {
    /// Configures kubectl, or prints a kubeconfig or a credential.
    pub(crate) fn run(self) -> ExitCode {
        ClientCommand::run_to_exit_code(self.connect())
    }

    async fn connect(self) -> Result<(), Failure> {
        let from_env = std::env::var_os("HUSK_SOCKET").filter(|path| !path.is_empty()).map(PathBuf::from);
        let socket = std::path::absolute(self.socket.or(from_env).unwrap_or_else(husk_agent::default_socket))?;
        let access = request_access(socket.clone(), self.credential_for_port.unwrap_or(0)).await?;

        if self.credential_for_port.is_some() {
            let expires = Timestamp::now() + RENEWAL;
            let status = json!({"token": access["token"], "expirationTimestamp": expires.to_string()});
            return line(json!({"apiVersion": PLUGIN_API, "kind": "ExecCredential", "status": status}));
        }

        let port = &access["port"];
        let entries = Entries {
            name: self.context.as_deref().unwrap_or(DEFAULT_CONTEXT),
            server: format!("https://127.0.0.1:{port}"),
            authority: text(&access["authority"]),
            plugin: std::env::current_exe()?.display().to_string(),
            plugin_args: [
                "kubeconfig".into(),
                "--local".into(),
                format!("--socket={}", socket.display()),
                format!("{PLUGIN_FLAG}={port}"),
            ],
        };
        if self.print { line(format_args!("{:#}", entries.kubeconfig())) } else { entries.install() }
    }
}

/// Makes the agent listen on `port`, or on any port for 0. Returns the fields `port`, `authority` and `token`.
async fn request_access(socket: PathBuf, port: u16) -> Result<Value, Failure> {
    let agent = Connection::for_socket(socket).agent();
    let request = ApiRequest { method: "POST", ..ApiRequest::get(format!("/husk/local-access/{port}")) };

    let response = tokio::time::timeout(TIMEOUT, agent.find(request)).await;
    let found = response.map_err(|_| Failure::Other(format!("the agent did not respond within {TIMEOUT:?}")))??;
    found.ok_or_else(|| Failure::other("the agent is too old for --local; restart it with this version of husk"))
}

impl Entries<'_> {
    fn kubeconfig(&self) -> Value {
        let name = self.name;
        let authority = BASE64_STANDARD.encode(self.authority);
        let exec = json!({"apiVersion": PLUGIN_API, "command": self.plugin, "args": self.plugin_args});

        json!({
            "apiVersion": "v1", "kind": "Config", "current-context": name,
            "clusters": [{"name": name, "cluster": {"server": self.server, "certificate-authority-data": authority}}],
            "users": [{"name": name, "user": {"exec": exec}}],
            "contexts": [{"name": name, "context": {"cluster": name, "user": name}}],
        })
    }

    /// Adds the entries through `kubectl config`, which locks the files and chooses among those of `KUBECONFIG`.
    fn install(&self) -> Result<(), Failure> {
        let name = self.name;
        let existing: Value = serde_json::from_slice(&kubectl_config(&["view", "-o=json"])?).map_err(Failure::other)?;
        if is_foreign(&existing, name) {
            return Err(Failure::Other(format!(
                "kubectl's configuration already has an entry {name:?}; choose another name with --context"
            )));
        }

        // The user comes first, so that the entries of an interrupted run are recognized. kubectl reads the arguments
        // as CSV.
        let args = self.plugin_args.each_ref().map(|arg| format!("\"{}\"", arg.replace('"', "\"\""))).join(",");
        let version = format!("--exec-api-version={PLUGIN_API}");
        kubectl_config(&["set-credentials", name, &version, "--exec-command", &self.plugin, "--exec-arg", &args])?;

        let mut file = tempfile::NamedTempFile::new()?;
        file.write_all(self.authority.as_bytes())?;
        let authority = format!("--certificate-authority={}", file.path().display());
        kubectl_config(&["set-cluster", name, "--server", &self.server, &authority, "--embed-certs"])?;

        kubectl_config(&["set-context", name, "--cluster", name, "--user", name])?;
        kubectl_config(&["use-context", name])?;

        line(format_args!("kubectl now uses the context {name:?}."))?;
        match text(&existing["current-context"]) {
            previous if previous.is_empty() || previous == name => Ok(()),
            previous => line(format_args!("To switch back: kubectl config use-context {previous}")),
        }
    }
}

/// Returns whether a kubeconfig has entries of this name that `husk kubeconfig --local` did not write.
fn is_foreign(config: &Value, name: &str) -> bool {
    let entry = |list: &str| items(&config[list]).iter().find(|entry| entry["name"] == name);
    match entry("users") {
        Some(user) => !items(&user["user"]["exec"]["args"]).iter().any(|arg| text(arg).starts_with(PLUGIN_FLAG)),
        None => entry("clusters").or(entry("contexts")).is_some(),
    }
}

/// Runs `kubectl config`, and returns its output.
fn kubectl_config(args: &[&str]) -> Result<Vec<u8>, Failure> {
    const ALTERNATIVE: &str = "or write a separate kubeconfig with --print";

    let output = Command::new("kubectl").arg("config").args(args).stdin(Stdio::null()).output();
    let output = output.map_err(|error| Failure::Other(format!("kubectl: {error}; install it, {ALTERNATIVE}")))?;
    if output.status.success() {
        return Ok(output.stdout);
    }

    let stderr = String::from_utf8_lossy(&output.stderr);
    let cause = stderr.trim().trim_start_matches("error: ");
    Err(Failure::Other(format!("kubectl config: {cause}; correct that, {ALTERNATIVE}")))
}

/// Rejects names that kubectl would read as a flag.
fn parse_context(name: &str) -> Result<String, &'static str> {
    if name.starts_with(char::is_alphanumeric) { Ok(name.into()) } else { Err("must start with a letter or a digit") }
}
