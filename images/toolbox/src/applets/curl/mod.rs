//! `curl`, with its exit codes and its message format.

mod options;

use std::io::{self, Write};
use std::time::{Duration, Instant};

use super::{Context, Failure, Status, strerror};
use crate::http::{Body, Error, Request, Response, TRUST_REMEDY, Url};
use crate::shell::stream::Stream;
use crate::shell::watch::{Stop, Watch};
use options::Options;

const EXIT_PROTOCOL: i32 = 1;
const EXIT_USAGE: i32 = 2;
const EXIT_URL: i32 = 3;
const EXIT_RESOLVE: i32 = 6;
const EXIT_CONNECT: i32 = 7;
const EXIT_PARTIAL: i32 = 18;
const EXIT_HTTP: i32 = 22;
const EXIT_WRITE: i32 = 23;
const EXIT_READ: i32 = 26;
const EXIT_TIMEOUT: i32 = 28;
const EXIT_TLS: i32 = 35;
const EXIT_INTERFACE: i32 = 45;
const EXIT_REDIRECTS: i32 = 47;
const EXIT_EMPTY: i32 = 52;
const EXIT_RECEIVE: i32 = 56;
const EXIT_CERTIFICATE: i32 = 60;

/// Maximum delay between two attempts, unless `--retry-delay` is given.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(600);

/// An exit code with its message. A code above 128 reports a signal and has no message.
struct CurlError {
    code: i32,
    message: String,
}

impl CurlError {
    fn new(code: i32, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }
}

impl From<io::Error> for CurlError {
    fn from(error: io::Error) -> Self {
        Self::new(EXIT_WRITE, format!("Failure writing output to destination: {}", strerror(&error)))
    }
}

/// The values that `-w` can print about one transfer.
#[derive(Default)]
struct Report {
    code: u16,
    url: String,
    content_type: String,
    redirects: u32,
    downloaded: u64,
    time: Duration,
}

/// `curl [OPTION]… URL…`.
pub(super) fn run(context: &mut Context<'_>) -> Status {
    let failure = |error: CurlError| Failure::Message(error.code, format!("({}) {}", error.code, error.message));
    let options = Options::parse(context).map_err(failure)?;
    let body = match options.upload {
        Some("-" | "/dev/stdin") => Some(Body::Bytes(context.read("-")?)),
        Some(file) => Some(Body::File(context.shell.path(file))),
        None => options.data.clone().map(Body::Bytes),
    };
    let mut status = 0;
    for index in 0..options.urls.len() {
        let (mut retries, mut backoff) = (options.retries, Duration::from_secs(1));
        let report = loop {
            let (mut report, started) = (Report::default(), Instant::now());
            let error = transfer(context, &options, index, body.clone(), &mut report).err();
            report.time = started.elapsed();
            status = error.as_ref().map_or(0, |error| error.code);
            if status > 128 {
                return Err(Failure::Interrupted(status));
            }
            let is_transient = match &error {
                Some(_) if options.retries_all || status == EXIT_TIMEOUT => true,
                Some(error) if status == EXIT_CONNECT => options.retries_refused && error.message.ends_with("refused"),
                _ => status == EXIT_RESOLVE || matches!(report.code, 408 | 429 | 500 | 502..=504),
            };
            if let Some(error) = error.filter(|_| options.shows_errors || !options.is_silent) {
                context.print_error(format_args!("({status}) {}", error.message));
            }
            if !is_transient || retries == 0 {
                break report;
            }
            let delay = options.retry_delay.unwrap_or(backoff);
            if !options.is_silent {
                let warning = format!("Warning: Will retry in {} seconds. {retries} retries left.", delay.as_secs());
                let _ = writeln!(context.shell.fds.stream(2), "{warning}");
            }
            pause(context, delay)?;
            (retries, backoff) = (retries - 1, MAX_RETRY_DELAY.min(backoff * 2));
        };
        let text = write_out(context, &options.write_out, &report, status);
        context.output.write_all(text.as_bytes())?;
    }
    Ok(status)
}

/// Waits between two attempts. Unlike `sleep`, it is interrupted only by a signal that is still pending.
fn pause(context: &Context<'_>, delay: Duration) -> Result<(), Failure> {
    let mut watch = Watch::new(context.shell);
    watch.total = Some(delay);
    loop {
        match watch.check() {
            Ok(left) => std::thread::sleep(left.min(guest_support::net::CHECK_PERIOD)),
            Err(Stop::Timeout) => return Ok(()),
            Err(Stop::Signal(status)) => return Err(Failure::Interrupted(status)),
        }
    }
}

/// Makes one attempt for the URL at `index`, including its redirects.
fn transfer(
    context: &Context<'_>,
    options: &Options<'_>,
    index: usize,
    body: Option<Body>,
    report: &mut Report,
) -> Result<(), CurlError> {
    let mut watch = Watch::new(context.shell);
    watch.total = options.max_time;
    let mut request =
        first_request(options, options.urls[index], body).map_err(|error| describe(error, None, &watch))?;
    let target = match options.outputs.get(index) {
        None => "-".to_owned(),
        Some(Some(file)) => (*file).to_owned(),
        Some(None) if request.url.file_name().is_empty() => {
            return Err(CurlError::new(EXIT_WRITE, "the URL has no file name; use -o FILE"));
        }
        Some(None) => format!("./{}", request.url.file_name()),
    };
    let mut trace = if options.is_verbose { context.shell.fds.stream(2) } else { Stream::Null };
    let mut heads = String::new();
    let mut response = loop {
        report.url = request.url.to_string();
        let host = request.headers.get("Host").unwrap_or(&request.url.authority);
        let _ = write!(trace, "> {} {} HTTP/1.1\n> Host: {host}\n", request.method, request.url.path);
        for (name, value) in request.headers.0.iter().filter(|(name, _)| !name.eq_ignore_ascii_case("Host")) {
            let _ = writeln!(trace, "> {name}: {value}");
        }
        let _ = writeln!(trace, ">");
        let response = request.send(&mut watch).map_err(|error| describe(error, Some(&request.url), &watch))?;
        report.code = response.code;
        let head = head(&response);
        let _ = head.lines().try_for_each(|line| writeln!(trace, "< {line}"));
        if options.includes_head {
            heads.push_str(&head);
        }
        let Some(location) = response.redirect().filter(|_| options.follows_redirects) else { break response };
        if report.redirects == options.max_redirects {
            return Err(CurlError::new(EXIT_REDIRECTS, format!("Maximum ({}) redirects followed", report.redirects)));
        }
        report.redirects += 1;
        request.redirect(location).map_err(|error| describe(error, None, &watch))?;
        if !options.is_head && (response.code == 303 || response.code < 303 && options.data.is_some()) {
            request.method = options.method.unwrap_or("GET").to_owned();
            request.body = None;
            request.headers.remove("Content-Type");
        }
    };
    report.content_type = response.headers.get("content-type").unwrap_or_default().to_owned();
    let has_failed = response.code >= 400 && (options.fails || options.fails_with_body);
    let skips_body = has_failed && !options.fails_with_body;
    if !skips_body || options.includes_head {
        let mut output = context.create(&target)?;
        output.write_all(heads.as_bytes())?;
        while !skips_body
            && let Some(bytes) =
                response.body.next(&mut watch).map_err(|error| describe(error, Some(&request.url), &watch))?
        {
            report.downloaded += bytes.len() as u64;
            output.write_all(&bytes)?;
            output.flush()?;
        }
    }
    if has_failed {
        return Err(CurlError::new(EXIT_HTTP, format!("The requested URL returned error: {}", response.code)));
    }
    Ok(())
}

fn first_request(options: &Options<'_>, url: &str, body: Option<Body>) -> Result<Request, Error> {
    let mut url = Url::parse(url)?;
    if let Some(file) = options.upload.filter(|file| *file != "-" && url.path.ends_with('/')) {
        url = url.join(file.rsplit('/').next().unwrap_or(file))?;
    }
    let method = match &body {
        None if options.is_head => "HEAD",
        None => "GET",
        Some(_) if options.upload.is_some() => "PUT",
        Some(_) => "POST",
    };
    Ok(Request {
        method: options.method.unwrap_or(method).to_owned(),
        url,
        headers: options.headers.clone(),
        body,
        connect_timeout: options.connect_timeout,
        source: options.source,
        is_direct: options.source.is_some(),
    })
}

fn head(response: &Response) -> String {
    let mut text = format!("{}\r\n", response.status_line);
    text.extend(response.headers.0.iter().flat_map(|(name, value)| [name, ": ", value, "\r\n"]));
    text + "\r\n"
}

fn describe(error: Error, url: Option<&Url>, watch: &Watch<'_>) -> CurlError {
    let (host, port) = url.map_or(("", 0), |url| (url.host.as_str(), url.port));
    let millis = watch.elapsed().as_millis() as u64;
    let (code, message) = match error {
        Error::Stopped(Stop::Signal(status)) => (status, String::new()),
        Error::Stopped(Stop::Timeout) => (EXIT_TIMEOUT, format!("Operation timed out after {millis} milliseconds")),
        Error::Unsupported(message) => (EXIT_PROTOCOL, message),
        Error::Invalid(message) => (EXIT_URL, format!("URL rejected: {message}")),
        Error::Resolve(cause) => (EXIT_RESOLVE, format!("Could not resolve host: {host} ({cause})")),
        Error::Connect(cause) => {
            (EXIT_CONNECT, format!("Failed to connect to {host} port {port} after {millis} ms: {cause}"))
        }
        Error::Tls(cause) => (EXIT_TLS, format!("TLS connect error: {cause}")),
        Error::Certificate => {
            (EXIT_CERTIFICATE, format!("SSL certificate problem: {host} is not trusted: {TRUST_REMEDY}"))
        }
        Error::Upload(error) => (EXIT_READ, format!("Failed to read the file to upload: {}", strerror(&error))),
        Error::EmptyReply => (EXIT_EMPTY, "Empty reply from server".to_owned()),
        Error::Incomplete => (EXIT_PARTIAL, "transfer closed with outstanding read data remaining".to_owned()),
        Error::Receive(cause) => (EXIT_RECEIVE, format!("Recv failure: {cause}")),
    };
    CurlError { code, message }
}

/// Expands the variables and escapes in the format of `-w`.
fn write_out(context: &Context<'_>, format: &str, report: &Report, status: i32) -> String {
    let (mut text, mut rest) = (String::new(), format);
    while let Some(first) = rest.chars().next() {
        let escapes = [("\\n", '\n'), ("\\r", '\r'), ("\\t", '\t'), ("%%", '%')];
        if let Some((name, tail)) = rest.strip_prefix("%{").and_then(|rest| rest.split_once('}')) {
            text += &match name {
                "http_code" | "response_code" => format!("{:03}", report.code),
                "url_effective" => report.url.clone(),
                "content_type" => report.content_type.clone(),
                "num_redirects" => report.redirects.to_string(),
                "size_download" => report.downloaded.to_string(),
                "time_total" => format!("{}.{:06}", report.time.as_secs(), report.time.subsec_micros()),
                "exitcode" => status.to_string(),
                _ => {
                    context.print_error(format_args!("unknown --write-out variable: '{name}'"));
                    String::new()
                }
            };
            rest = tail;
        } else {
            let escape = escapes.iter().find(|(escape, _)| rest.starts_with(escape));
            let (length, character) = escape.map_or((first.len_utf8(), first), |(_, character)| (2, *character));
            text.push(character);
            rest = &rest[length..];
        }
    }
    text
}
