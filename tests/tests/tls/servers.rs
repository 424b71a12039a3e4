//! Servers with unusual certificates and algorithms, played by `openssl s_server`.

use std::fs;
use std::net::TcpStream;
use std::process::{Command, Stdio};

use husk_prerequisites::OPENSSL;
use husk_test_support::peers::{Certificates, Process, program};
use husk_test_support::pki::secret;
use husk_test_support::site::Site;
use husk_test_support::tls::{DECLARATION, IDLE, SERVER, start, tls_pod};
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};
use serde_json::json;

const REQUEST: &str = "curl -sS http://broker:8883/";

/// Starts a pod that trusts `ca.pem`, and returns whether its request succeeds.
fn is_accepted(site: &mut Site, name: &str, declaration: &str) -> bool {
    site.apply(&secret(name, &json!({"ca.crt": fs::read_to_string(site.path("ca.pem")).expect("readable")})));
    site.run(name, &tls_pod(name, declaration, &format!("secret: {{secretName: {name}}}"), IDLE));
    site.sh(name, REQUEST).is_ok()
}

fn openssl(site: &Site, arguments: &str) -> Option<Command> {
    let mut command = program(OPENSSL, "openssl")?;
    command.args(arguments.split_whitespace()).current_dir(site.path("")).stdout(Stdio::null());
    Some(command)
}

fn serve(site: &mut Site, options: &str) -> Option<Process> {
    let mut command = openssl(site, &format!("s_server -www -accept {SERVER} -key key.pem {options}"))?;
    let server = Process(command.spawn().expect("starts"));
    site.until("the server listens", |_| TcpStream::connect(SERVER).ok());
    Some(server)
}

/// Returns a certificate that is its own CA, like that of `openssl req -x509`.
fn self_signed(host: &str, last_year: i32) -> Certificates {
    let mut params = CertificateParams::new([host.to_owned()]).expect("a name");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.not_after = date_time_ymd(last_year, 1, 1);

    let key = KeyPair::generate().expect("a key");
    let certificate = params.self_signed(&key).expect("signed").der().to_vec();
    Certificates { ca: certificate.clone(), server: certificate, key: key.serialize_der() }
}

#[test]
fn self_signed_server_must_be_trusted_current_and_named() {
    let Some((mut site, _)) = start() else { return };
    let untrusted = Certificates { ca: self_signed("broker", 2999).ca, ..self_signed("broker", 2999) };

    for (name, certificates, failure) in [
        ("valid", self_signed("broker", 2999), None),
        ("expired", self_signed("broker", 2001), Some("check the node's clock")),
        ("misnamed", self_signed("other", 2999), Some("subjectAltName")),
        ("untrusted", untrusted, Some("add exactly that certificate")),
    ] {
        certificates.write(&site.path(""));
        let Some(_server) = serve(&mut site, "-cert server.pem") else { return };

        assert_eq!(is_accepted(&mut site, name, DECLARATION), failure.is_none(), "{name}");
        if let Some(text) = failure {
            site.event(name, "TLSFailed", text);
        }
    }
}

#[test]
fn unsupported_server_gets_its_own_remedy() {
    let Some((mut site, _)) = start() else { return };
    let alpn = DECLARATION.replace("volume:", "alpn: [mqtt], volume:");

    for (name, curve, options, remedy) in [
        ("curve", "P-521", "", "P-521"),
        ("cbc", "P-256", "-tls1_2 -cipher ECDHE-ECDSA-AES128-SHA256", "CBC"),
        ("alpn", "P-256", "-alpn h2", "correct `alpn`"),
    ] {
        let arguments = format!(
            "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:{curve} -nodes -keyout key.pem -out ca.pem \
             -subj /CN=broker -addext subjectAltName=DNS:broker"
        );
        let Some(mut create) = openssl(&site, &arguments) else { return };
        assert!(create.status().expect("starts").success());
        let _server = serve(&mut site, &format!("-cert ca.pem {options}"));

        assert!(!is_accepted(&mut site, name, &alpn));
        assert!(!site.event(name, "TLSFailed", remedy).contains("check tls.crt"));
    }
}
