//! `wget`.

use std::io::Write;
use std::time::Duration;

use super::context::about;
use super::{Context, Failure, Status, fs, strerror};
use crate::cmdline::{self, FLAG, VALUE};
use crate::http::{Body, Error, Headers, Request, Response, TRUST_REMEDY, Url};
use crate::shell::watch::{Stop, Watch};

/// Maximum number of redirects to follow.
const MAX_REDIRECTS: usize = 10;
/// Number of body bytes that are collected before they are written, so that a small download that fails has no output.
const BUFFER_BYTES: usize = 64 * 1024;

/// `wget [-qSc] [-Y on|off] [-O FILE | -P DIR] [-T SECONDS] [--spider] [--header LINE] [--post-data DATA | --post-file FILE] URL`.
///
/// It prints no progress, as with `-q`. As in busybox, it makes one attempt whatever `-t` allows. With `-c` it downloads
/// the whole file again, as it would from a server without ranges.
pub(super) fn run(context: &mut Context<'_>) -> Status {
    let long = [
        ("spider", FLAG),
        ("header", VALUE),
        ("post-data", VALUE),
        ("post-file", VALUE),
        ("server-response", 'S'),
        ("user-agent", 'U'),
        ("directory-prefix", 'P'),
        ("continue", 'c'),
        ("no-verbose", 'q'),
        ("timeout", 'T'),
        ("tries", 't'),
        ("quiet", 'q'),
        ("proxy", 'Y'),
        ("no-proxy", FLAG),
        ("output-document", 'O'),
        ("no-check-certificate", FLAG),
    ];
    let options = cmdline::parse(context.operands(), "qScO:P:T:t:U:Y:n:", &long)?;
    if let Some(letters) = options.values("n").find(|letters| *letters != "v") {
        return Err(format!("unrecognized option: -n{letters}").into());
    }
    let [url] = &options.operands[..] else { return Err(Failure::from("usage: wget [-q] [-O FILE] URL".to_owned())) };
    let mut watch = Watch::new(context.shell);
    watch.idle = match options.value("T").map(str::parse::<u64>) {
        None | Some(Ok(0)) => None,
        Some(Ok(seconds)) => Some(Duration::from_secs(seconds)),
        Some(Err(_)) => return Err(Failure::from("-T: needs a number of seconds".to_owned())),
    };
    let mut headers = Headers::default();
    options.values("header").for_each(|line| headers.add_line(line));
    headers.add_default("User-Agent", options.value("U").unwrap_or("Wget"));
    let body = match options.value("post-file") {
        Some(name) => Some(Body::File(context.path(name)?)),
        None => options.value("post-data").map(|data| Body::Bytes(data.into())),
    };
    if body.is_some() {
        headers.add_default("Content-Type", "application/x-www-form-urlencoded");
    }
    let mut request = Request {
        method: if body.is_some() { "POST" } else { "GET" }.to_owned(),
        url: Url::parse(url).map_err(|error| failure(error, None))?,
        headers,
        body,
        connect_timeout: watch.idle,
        source: None,
        is_direct: options.has("no-proxy") || options.value("Y") == Some("off"),
    };
    for _ in 0..=MAX_REDIRECTS {
        if request.is_direct && request.url.is_https {
            context.print_error("an https request uses the node's proxy, if there is one; add the host to NO_PROXY");
        }
        let response = request.send(&mut watch).map_err(|error| failure(error, Some(&request.url)))?;
        if options.has("S") {
            context.print_note(&format!("  {}", response.status_line));
            response.headers.0.iter().for_each(|(name, value)| context.print_note(&format!("  {name}: {value}")));
        }
        match (response.code, response.redirect()) {
            (_, Some(location)) => request.redirect(location).map_err(|error| failure(error, None))?,
            (200..=299, _) if options.has("spider") => return Ok(0),
            (200..=299, _) => {
                let default = Some(request.url.file_name()).filter(|name| !name.is_empty()).unwrap_or("index.html");
                let default = fs::join(options.value("P").unwrap_or("."), default);
                return save(context, response, &request.url, options.value("O").unwrap_or(&default), &mut watch);
            }
            _ => return Err(Failure::from(format!("server returned error: {}", response.status_line))),
        }
    }
    Err(Failure::from("too many redirections".to_owned()))
}

fn save(context: &Context<'_>, mut response: Response, url: &Url, target: &str, watch: &mut Watch<'_>) -> Status {
    let (mut output, mut buffer) = (None, Vec::new());
    loop {
        let bytes = response.body.next(watch).map_err(|error| failure(error, Some(url)))?;
        buffer.extend(bytes.as_deref().unwrap_or_default());
        if bytes.is_none() || buffer.len() >= BUFFER_BYTES {
            let output = match &mut output {
                Some(output) => output,
                None => output.insert(context.create(target).map_err(about(target))?),
            };
            output.write_all(&std::mem::take(&mut buffer)).map_err(about(target))?;
            watch.progress();
        }
        if bytes.is_none() {
            return Ok(0);
        }
    }
}

fn failure(error: Error, url: Option<&Url>) -> Failure {
    let (host, port) = url.map_or(("", 0), |url| (url.host.as_str(), url.port));
    let server = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
    Failure::from(match error {
        Error::Stopped(Stop::Signal(status)) => return Failure::Interrupted(status),
        Error::Stopped(Stop::Timeout) => "download timed out".to_owned(),
        Error::Unsupported(message) | Error::Invalid(message) => message,
        Error::Resolve(cause) => format!("bad address '{host}': {cause}"),
        Error::Connect(cause) => format!("can't connect to {server}: {cause}"),
        Error::Tls(cause) => format!("TLS error from {server}: {cause}"),
        Error::Certificate => format!("the certificate of {server} is not trusted: {TRUST_REMEDY}"),
        Error::Upload(error) => strerror(&error),
        Error::EmptyReply | Error::Incomplete => format!("bad answer from {server}: unexpected end of file"),
        Error::Receive(cause) => format!("bad answer from {server}: {cause}"),
    })
}
