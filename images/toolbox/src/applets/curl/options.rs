//! The command line of `curl`.

use std::net::IpAddr;
use std::time::Duration;

use guest_support::net;

use super::{CurlError, EXIT_INTERFACE, EXIT_READ, EXIT_USAGE};
use crate::applets::{Context, strerror};
use crate::http::{Headers, TRUST_REMEDY, basic_authorization};
use crate::shell::watch::seconds;

/// The long name of each option that has a letter.
const LETTERS: &[(char, &str)] = &[
    ('A', "user-agent"),
    ('E', "cert"),
    ('H', "header"),
    ('I', "head"),
    ('L', "location"),
    ('N', "no-buffer"),
    ('O', "remote-name"),
    ('S', "show-error"),
    ('T', "upload-file"),
    ('X', "request"),
    ('d', "data"),
    ('f', "fail"),
    ('g', "globoff"),
    ('i', "include"),
    ('k', "insecure"),
    ('m', "max-time"),
    ('o', "output"),
    ('q', "disable"),
    ('s', "silent"),
    ('u', "user"),
    ('v', "verbose"),
    ('w', "write-out"),
    ('x', "proxy"),
];

/// The parsed options. Each field corresponds to curl's option of a similar name.
#[derive(Default)]
pub(super) struct Options<'a> {
    pub(super) urls: Vec<&'a str>,
    /// The destination for each URL, in order. `None` stands for `-O`.
    pub(super) outputs: Vec<Option<&'a str>>,
    pub(super) method: Option<&'a str>,
    pub(super) headers: Headers,
    pub(super) data: Option<Vec<u8>>,
    pub(super) upload: Option<&'a str>,
    pub(super) write_out: String,
    pub(super) max_time: Option<Duration>,
    pub(super) connect_timeout: Option<Duration>,
    pub(super) source: Option<IpAddr>,
    pub(super) max_redirects: u32,
    pub(super) retries: u32,
    pub(super) retry_delay: Option<Duration>,
    pub(super) retries_refused: bool,
    pub(super) retries_all: bool,
    pub(super) is_silent: bool,
    pub(super) shows_errors: bool,
    pub(super) is_verbose: bool,
    pub(super) fails: bool,
    pub(super) fails_with_body: bool,
    pub(super) follows_redirects: bool,
    pub(super) includes_head: bool,
    pub(super) is_head: bool,
    is_json: bool,
    user_agent: Option<&'a str>,
    user: Option<&'a str>,
}

/// A function that consumes the value of the current option.
type Value<'a, 'v> = &'v mut dyn FnMut() -> Option<&'a str>;

impl<'a> Options<'a> {
    pub(super) fn parse(context: &mut Context<'a>) -> Result<Self, CurlError> {
        let mut options = Options { max_redirects: 50, ..Options::default() };
        let mut args = context.operands().iter().map(String::as_str);
        while let Some(arg) = args.next() {
            if arg == "--" {
                options.urls.extend(args.by_ref());
            } else if let Some(name) = arg.strip_prefix("--") {
                let (name, attached) = name.split_once('=').map_or((name, None), |(name, value)| (name, Some(value)));
                options.apply(context, name, &format!("--{name}"), &mut || attached.or_else(|| args.next()))?;
            } else if let Some(letters) = arg.strip_prefix('-') {
                let mut letters = letters.chars();
                while let Some(letter) = letters.next() {
                    let name = LETTERS.iter().find(|(known, _)| *known == letter).map_or("", |(_, name)| name);
                    options.apply(context, name, &format!("-{letter}"), &mut || {
                        let attached = std::mem::replace(&mut letters, "".chars()).as_str();
                        if attached.is_empty() { args.next() } else { Some(attached) }
                    })?;
                }
            } else {
                options.urls.push(arg);
            }
        }
        if options.urls.is_empty() {
            return Err(CurlError::new(EXIT_USAGE, "no URL specified"));
        }
        if u8::from(options.is_head) + u8::from(options.data.is_some()) + u8::from(options.upload.is_some()) > 1 {
            return Err(CurlError::new(EXIT_USAGE, "-I, -d and -T select different methods; use only one"));
        }
        options.add_default_headers();
        Ok(options)
    }

    /// Applies the option with the long name `name`. `written` is its spelling on the command line.
    fn apply(
        &mut self,
        context: &mut Context<'_>,
        name: &str,
        written: &str,
        next: Value<'a, '_>,
    ) -> Result<(), CurlError> {
        let invalid = |problem: &str| CurlError::new(EXIT_USAGE, format!("option {written}: {problem}"));
        let not_a_number = || invalid("expected a proper numerical parameter");
        let mut value = || next().ok_or_else(|| invalid("requires parameter"));
        let time = |text| seconds(text).map(|time| Some(time).filter(|time| !time.is_zero())).ok_or_else(not_a_number);
        let contents = |text: &str| match text.strip_prefix('@') {
            Some(file) => {
                context.read(file).map_err(|error| CurlError::new(EXIT_READ, format!("{file}: {}", strerror(&error))))
            }
            None => Ok(text.as_bytes().to_vec()),
        };
        match name {
            "silent" => self.is_silent = true,
            "show-error" => self.shows_errors = true,
            "verbose" => self.is_verbose = true,
            "fail" => self.fails = true,
            "fail-with-body" => self.fails_with_body = true,
            "location" => self.follows_redirects = true,
            "include" => self.includes_head = true,
            "head" => (self.is_head, self.includes_head) = (true, true),
            "remote-name" => self.outputs.push(None),
            "retry-connrefused" => self.retries_refused = true,
            "retry-all-errors" => self.retries_all = true,
            // These select the only behaviour that exists, or request compression that a server need not apply.
            "disable" | "no-buffer" | "globoff" | "no-progress-meter" | "http1.1" | "compressed" => {}
            "url" => self.urls.push(value()?),
            "interface" => self.source = Some(source_address(context, value()?)?),
            "output" => self.outputs.push(Some(value()?)),
            "request" => self.method = Some(value()?),
            "upload-file" => self.upload = Some(value()?),
            "user" => self.user = Some(value()?),
            "user-agent" => self.user_agent = Some(value()?),
            "header" => {
                String::from_utf8_lossy(&contents(value()?)?).lines().for_each(|line| self.headers.add_line(line))
            }
            "write-out" => self.write_out = String::from_utf8_lossy(&contents(value()?)?).into_owned(),
            "max-time" => self.max_time = time(value()?)?,
            "connect-timeout" => self.connect_timeout = time(value()?)?,
            "retry-delay" => self.retry_delay = time(value()?)?,
            "retry" => self.retries = value()?.parse().map_err(|_| not_a_number())?,
            "max-redirs" => self.max_redirects = value()?.parse().map_err(|_| not_a_number())?,
            "data" | "data-binary" | "data-raw" | "json" => {
                let text = value()?;
                let mut bytes = if name == "data-raw" { text.as_bytes().to_vec() } else { contents(text)? };
                if name == "data" && text.starts_with('@') {
                    bytes.retain(|byte| !b"\r\n\0".contains(byte));
                }
                self.is_json |= name == "json";
                let data = self.data.get_or_insert_default();
                if !data.is_empty() && name != "json" {
                    data.push(b'&');
                }
                data.append(&mut bytes);
            }
            // The agent already trusts the authority of its own API.
            "cacert" if value()? == "/var/run/secrets/kubernetes.io/serviceaccount/ca.crt" => {}
            "insecure" | "cacert" | "capath" => return Err(invalid(&format!("is not supported: {TRUST_REMEDY}"))),
            "cert" | "key" => {
                return Err(invalid(
                    "is not supported: wasi:http has no client certificates; use a guest that does TLS",
                ));
            }
            "proxy" | "noproxy" => {
                return Err(invalid("is not supported: the node selects the proxy; configure it there"));
            }
            _ => return Err(invalid("is unknown")),
        }
        Ok(())
    }

    fn add_default_headers(&mut self) {
        let headers = &mut self.headers;
        if let Some(user) = self.user {
            let separator = if user.contains(':') { "" } else { ":" };
            headers.add_default("Authorization", &basic_authorization(format!("{user}{separator}").as_bytes()));
        }
        headers.add_default("User-Agent", self.user_agent.unwrap_or("curl/8 (husk)"));
        headers.add_default("Accept", if self.is_json { "application/json" } else { "*/*" });
        if self.data.is_some() {
            let kind = if self.is_json { "application/json" } else { "application/x-www-form-urlencoded" };
            headers.add_default("Content-Type", kind);
        }
        // `-H 'Name:'` removes a default header.
        headers.0.retain(|(_, value)| !value.is_empty());
    }
}

/// Returns the address for `--interface`, whose value is an address, a host name, or `lo` or `eth0`.
fn source_address(context: &Context<'_>, value: &str) -> Result<IpAddr, CurlError> {
    let host = match value.trim_start_matches("if!").trim_start_matches("host!") {
        "lo" => "127.0.0.1",
        // The unspecified address stands for that of the pod.
        "eth0" => "0.0.0.0",
        host => host,
    };
    let addresses = net::resolve(host, &mut || context.check_signals().is_ok());
    addresses
        .map(|all| all[0])
        .map_err(|error| CurlError::new(EXIT_INTERFACE, format!("Couldn't bind to '{value}': {error}")))
}
