//! A local network for a board, with real servers. It exists in a network namespace without any other link, so no
//! packet leaves the machine.

use std::env;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use husk_control_plane::Issued;
use husk_prerequisites::{DNSMASQ, MOSQUITTO, Prerequisite, find_program};
use husk_test_support::namespace::test_name;
use husk_util::tls::crypto_provider;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::{ServerConfig, ServerConnection, StreamOwned};

use crate::boards::board::until;

/// The TAP interface to which the board is connected.
pub(crate) const TAP: &str = "lan";
/// Address of the router and of all servers.
pub(crate) const ROUTER: &str = "10.0.2.2";
/// A second address of the router.
pub(crate) const SPARE: &str = "10.0.2.3";

const TAP_IN_NAMESPACE: Prerequisite = Prerequisite {
    name: "a network namespace with a TAP interface",
    remedy: "run `cargo xtask setup`, enable user namespaces and allow access to /dev/net/tun",
};

/// Runs the current test again in the network's namespace, unless this process is that run. Returns whether it is.
pub(crate) fn enter() -> bool {
    const ENTERED: &str = "HUSK_TEST_LAN";
    if env::var_os(ENTERED).is_some() {
        return true;
    }
    let setup = format!(
        "ip link set lo up && ip tuntap add {TAP} mode tap && ip address add {ROUTER}/24 dev {TAP} && \
         ip address add {SPARE}/24 dev {TAP} && ip link set {TAP} up && exec \"$0\" \"$@\""
    );
    let in_namespace = |program: &Path| {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--net", "sh", "-c", &setup]).arg(program);
        command
    };
    if MOSQUITTO.check(find_program("mosquitto").and(find_program("mosquitto_sub")).is_some())
        && DNSMASQ.check(find_program("dnsmasq").is_some())
        && TAP_IN_NAMESPACE.check(in_namespace("true".as_ref()).status().is_ok_and(|status| status.success()))
    {
        let mut rerun = in_namespace(&env::current_exe().expect("tests have a path"));
        let output =
            rerun.args([&test_name(), "--exact", "--nocapture"]).env(ENTERED, "1").output().expect("unshare starts");
        let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        assert!(output.status.success() && stdout.contains("1 passed"), "{stdout}{stderr}");
        print!("{stdout}");
    }
    false
}

/// A program on the network, which is killed when this value is dropped.
pub(crate) struct Peer {
    child: Child,
    output: PathBuf,
}

impl Peer {
    /// Starts a program in a directory. The arguments are separated by spaces.
    pub(crate) fn start(dir: &Path, program: &str, args: &str) -> Self {
        let output = dir.join(format!("{program}.log"));
        let file = File::create(&output).expect("a file");
        let mut command = Command::new(find_program(program).expect("`enter` has found it"));
        command.args(args.split(' ')).current_dir(dir).stderr(file.try_clone().expect("a descriptor")).stdout(file);
        Self { child: command.spawn().expect(program), output }
    }

    /// Starts a DHCP server that leases one address, and a name server at `name_server` that resolves only the names
    /// in `domain`, all of them to the router.
    pub(crate) fn dnsmasq(dir: &Path, lease: &str, name_server: &str, domain: &str) -> Self {
        let args = format!(
            "--no-daemon --conf-file=/dev/null --no-resolv --no-hosts --leasefile-ro --no-ping --log-queries \
             --bind-interfaces --listen-address={name_server} --address=/{domain}/{ROUTER} --local=/#/ \
             --local=/{domain}/ --dhcp-authoritative --dhcp-range={lease},{lease} --dhcp-option=option:router,{ROUTER} \
             --dhcp-option=option:dns-server,{name_server} --dhcp-option=option:domain-search,{domain}"
        );
        Self::start(dir, "dnsmasq", &args).after("started, version")
    }

    /// Starts an MQTT broker on port 1883 of the router.
    pub(crate) fn broker(dir: &Path) -> Self {
        // The namespace has no other user to which mosquitto could change.
        let config = format!("user root\nlistener 1883 {ROUTER}\nallow_anonymous true\nlog_type all\n");
        fs::write(dir.join("mosquitto.conf"), config).expect("written");
        Self::start(dir, "mosquitto", "-c mosquitto.conf").after(" running")
    }

    /// Starts an image registry on port 5000 of all addresses. Returns `None` if the program is not installed.
    pub(crate) fn registry(dir: &Path, tls: &Issued) -> Option<Self> {
        husk_prerequisites::registry()?;
        let config = String::from(
            "version: 0.1\nstorage: {filesystem: {rootdirectory: registry}}\n\
             http: {addr: ':5000', tls: {certificate: registry.crt, key: registry.key}}\n",
        );
        for (name, text) in [("registry.yml", &config), ("registry.crt", &tls.certificate), ("registry.key", &tls.key)]
        {
            fs::write(dir.join(name), text).expect("written");
        }
        Some(Self::start(dir, "docker-registry", "serve registry.yml").after("listening on"))
    }

    /// Subscribes to a topic of this broker. The output of the returned peer has one message per line.
    pub(crate) fn subscribe(&self, topic: &str) -> Self {
        let dir = self.output.parent().expect("a parent");
        let subscriber = Self::start(dir, "mosquitto_sub", &format!("-h {ROUTER} -q 1 -t {topic}"));
        self.wait_for("Sending SUBACK");
        subscriber
    }

    /// Returns the standard output and standard error so far.
    pub(crate) fn output(&self) -> String {
        fs::read_to_string(&self.output).expect("a file")
    }

    /// Waits until the output contains the text.
    pub(crate) fn wait_for(&self, wanted: &str) {
        until(wanted, || self.output().contains(wanted).then_some(()));
    }

    /// Returns the peer once its output contains the text.
    pub(crate) fn after(self, wanted: &str) -> Self {
        self.wait_for(wanted);
        self
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            eprintln!("{}:\n{}", self.output.display(), fs::read_to_string(&self.output).unwrap_or_default());
        }
    }
}

/// Serves `body` over HTTPS on port 443 of the router until the process exits. Returns the certificate in PEM format.
pub(crate) fn serve_https(name: &str, body: &'static str) -> String {
    serve_https_from(name, body, 1975)
}

/// Like [`serve_https`], with a certificate that is valid from the start of a year.
pub(crate) fn serve_https_from(name: &str, body: &'static str, year: i32) -> String {
    let mut parameters = rcgen::CertificateParams::new([name.to_owned()]).expect("a name");
    parameters.not_before = rcgen::date_time_ymd(year, 1, 1);
    let key = rcgen::KeyPair::generate().expect("a key");
    let certificate = parameters.self_signed(&key).expect("a certificate");
    let key = PrivateKeyDer::try_from(key.serialize_der()).expect("a key");
    let config = ServerConfig::builder_with_provider(Arc::new(crypto_provider()));
    let config = config.with_safe_default_protocol_versions().expect("versions").with_no_client_auth();
    let config = Arc::new(config.with_single_cert(vec![certificate.der().clone()], key).expect("the key matches"));
    let listener = TcpListener::bind(SocketAddr::new(ROUTER.parse().expect("an address"), 443)).expect("a port");
    std::thread::spawn(move || {
        for tcp in listener.incoming().flatten() {
            let mut tls = StreamOwned::new(ServerConnection::new(config.clone()).expect("a session"), tcp);
            if BufReader::new(&mut tls).lines().map_while(Result::ok).any(|line| line.is_empty()) {
                let _ =
                    write!(tls, "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len());
                tls.conn.send_close_notify();
                let _ = tls.flush();
            }
        }
    });
    format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", BASE64_STANDARD.encode(certificate.der()))
}
