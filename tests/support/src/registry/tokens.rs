//! A token server like those of public registries. It issues a signed token for the requested scope to clients with the
//! right password.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use rcgen::{KeyPair, SigningKey as _};
use serde_json::{Value, json};

use super::process::{BASIC, Settings};

/// The refresh token that the server accepts in place of a password.
pub const IDENTITY_TOKEN: &str = "identity";

/// A running token server.
pub struct TokenServer {
    realm: String,
    certificate: Vec<u8>,
    requests: Arc<Mutex<Vec<String>>>,
}

impl TokenServer {
    /// Starts the server on a loopback port.
    pub fn start() -> Self {
        // Tokens are signed with ES256.
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let params = rcgen::CertificateParams::new(["tokens".to_owned()]).expect("a name");
        let certificate = params.self_signed(&key).expect("a certificate").der().to_vec();

        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let realm = format!("http://{}/token", listener.local_addr().expect("bound"));
        let requests = Arc::new(Mutex::new(Vec::new()));
        let (seen, chain) = (requests.clone(), certificate.clone());
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                if let Some(path) = serve(stream, &key, &chain) {
                    seen.lock().unwrap_or_else(PoisonError::into_inner).push(path);
                }
            }
        });
        Self { realm, certificate, requests }
    }

    /// Returns the settings of a registry that accepts this server's tokens, and writes the certificate into the
    /// directory.
    pub fn setting(&self, directory: &Path) -> Settings {
        let file = directory.join("tokens.pem");
        std::fs::write(&file, pem("CERTIFICATE", &self.certificate)).expect("written");
        Settings { token: Some((self.realm.clone(), file)), ..Settings::default() }
    }

    /// Returns the paths of all requests so far.
    pub fn requests(&self) -> Vec<String> {
        self.requests.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// Encodes DER as a PEM block with the label `kind`.
pub fn pem(kind: &str, der: &[u8]) -> String {
    format!("-----BEGIN {kind}-----\n{}\n-----END {kind}-----\n", STANDARD.encode(der))
}

fn serve(mut stream: TcpStream, key: &KeyPair, certificate: &[u8]) -> Option<String> {
    let (mut head, mut byte) = (Vec::new(), [0]);
    while !head.ends_with(b"\r\n\r\n") {
        stream.read_exact(&mut byte).ok()?;
        head.push(byte[0]);
    }
    let head = String::from_utf8_lossy(&head).into_owned();
    let mut path = head.split(' ').nth(1)?.to_owned();
    if let Some(length) = head.lines().find_map(|line| line.strip_prefix("content-length: ")) {
        let mut form = vec![0; length.parse().ok()?];
        stream.read_exact(&mut form).ok()?;
        path += &format!("?{}", String::from_utf8_lossy(&form));
    }

    let is_refresh = head.starts_with("POST") && path.contains(&format!("&refresh_token={IDENTITY_TOKEN}&"));
    let is_authorized = is_refresh
        || head.lines().any(|line| line.to_ascii_lowercase().starts_with("authorization: ") && line.ends_with(BASIC));
    let (status, body) = match is_authorized {
        true if is_refresh => ("200 OK", json!({"access_token": token(&path, key, certificate)})),
        true => ("200 OK", json!({"token": token(&path, key, certificate)})),
        false => ("401 Unauthorized", json!({"details": "who are you?"})),
    };
    let body = body.to_string();
    let length = body.len();
    write!(stream, "HTTP/1.1 {status}\r\nContent-Type: application/json\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}").ok()?;
    Some(path)
}

/// Creates a token for a query such as `?scope=repository:team/app:pull`.
fn token(path: &str, key: &KeyPair, certificate: &[u8]) -> String {
    let query = path.split_once('?').map_or("", |(_, query)| query);
    let query = query.replace("%3A", ":").replace("%2F", "/").replace("%2C", ",");
    let scope = query.split('&').find_map(|pair| pair.strip_prefix("scope=")).unwrap_or_default();
    let parts: Vec<&str> = scope.split(':').collect();
    let access: Value = match parts.as_slice() {
        [kind, name, actions] => {
            let actions: Vec<&str> = actions.split(',').collect();
            json!([{"type": kind, "name": name, "actions": actions}])
        }
        _ => json!([]),
    };
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_secs();
    let head = json!({"typ": "JWT", "alg": "ES256", "x5c": [STANDARD.encode(certificate)]});
    let claims = json!({
        "iss": "test", "sub": "fisher", "aud": "test", "jti": "1",
        "iat": now, "nbf": now - 60, "exp": now + 600, "access": access,
    });
    let [head, claims] = [head, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
    let signed = format!("{head}.{claims}");
    let signature = key.sign(signed.as_bytes()).expect("signed");
    format!("{signed}.{}", URL_SAFE_NO_PAD.encode(raw_signature(&signature)))
}

/// Converts a DER-encoded ECDSA signature to its two integers, each as 32 bytes.
fn raw_signature(signature: &[u8]) -> Vec<u8> {
    let mut rest = &signature[2..];
    let mut both = Vec::new();
    for _ in 0..2 {
        let (number, after) = rest[2..].split_at(usize::from(rest[1]));
        let digits = &number[number.len().saturating_sub(32)..];
        both.extend(std::iter::repeat_n(0, 32 - digits.len()).chain(digits.iter().copied()));
        rest = after;
    }
    both
}
