//! Redirections.

use std::cell::RefCell;
use std::fs::OpenOptions;
use std::io::{self, BufReader};
use std::rc::Rc;

use guest_support::net;

use super::options::Options;
use super::syntax::Redirect;
use super::{Flow, Shell, bytes};
use crate::shell::stream::Stream;

/// The previous streams of redirected descriptors.
pub(super) type Saved = Vec<(i32, Option<Stream>)>;

impl Shell {
    /// Applies redirections and, unless they are permanent, returns the streams to restore. If one fails, it reports
    /// the error, restores the streams and returns `None`.
    pub(super) async fn redirect(&mut self, redirects: &[Redirect], is_permanent: bool) -> Result<Option<Saved>, Flow> {
        let mut saved = Saved::new();
        for redirect in redirects {
            let target = self.expand_text(redirect.target.get().map_or(&[], Vec::as_slice)).await;
            let failure = match target.map(|target| self.apply_redirect(redirect, &target, &mut saved)) {
                Ok(Ok(())) => continue,
                Ok(Err(message)) => {
                    self.print_error(&message);
                    Ok(None)
                }
                Err(flow) => Err(flow),
            };
            self.restore_descriptors(saved);
            return failure;
        }
        Ok(Some(if is_permanent { Saved::new() } else { saved }))
    }

    pub(super) fn restore_descriptors(&mut self, saved: Saved) {
        for (number, stream) in saved.into_iter().rev() {
            self.fds.replace(number, stream);
        }
    }

    fn apply_redirect(&mut self, redirect: &Redirect, target: &str, saved: &mut Saved) -> Result<(), String> {
        let mut includes_errors = redirect.operator.starts_with('&');
        let stream = match (redirect.operator, target.parse::<i32>()) {
            ("<<" | "<<-", _) => Some(Stream::source(bytes::encode(target.as_bytes()))),
            ("<<<", _) => Some(Stream::source(bytes::encode(format!("{target}\n").as_bytes()))),
            ("<&" | ">&", _) if target == "-" => None,
            ("<&" | ">&", Ok(from)) if self.fds.is_open(from) => Some(self.fds.stream(from)),
            (">&", Err(_)) if redirect.number == 1 => {
                includes_errors = true;
                Some(self.open_file(target, ">")?)
            }
            ("<&" | ">&", _) => return Err(format!("{target}: bad file descriptor")),
            (operator, _) => Some(self.open_file(target, operator.trim_start_matches('&'))?),
        };
        if let Some(Stream::Input(file)) = stream.as_ref().filter(|_| super::applet::is_endless_file(target)) {
            self.special.endless_input = Rc::downgrade(file);
        }
        if includes_errors {
            saved.push((2, self.fds.replace(2, stream.clone())));
        }
        saved.push((redirect.number, self.fds.replace(redirect.number, stream)));
        Ok(())
    }

    /// Opens a file as the redirection operator does.
    pub(super) fn open_file(&self, path: &str, operator: &str) -> Result<Stream, String> {
        let failed =
            |cause: String| format!("can't {} {path}: {cause}", if operator == "<" { "open" } else { "create" });
        // The container's file system may lack the device files that scripts expect.
        if let Some(stream) = self.fds.named(path).or((path == "/dev/null").then_some(Stream::Null)) {
            return Ok(stream);
        }
        if let Some((host, port)) = path.strip_prefix("/dev/tcp/").and_then(|rest| rest.split_once('/')) {
            return self.connect(host, port).map_err(|cause| format!("{path}: {cause}"));
        }
        let full = self.path(path);
        let mut options = OpenOptions::new();
        match operator {
            _ if path.is_empty() => return Err(failed(strerror(&io::ErrorKind::NotFound.into()))),
            "<" => options.read(true),
            "<>" => options.read(true).write(true).create(true),
            ">>" => options.append(true).create(true),
            ">" if self.options.has(Options::NOCLOBBER) && (full.is_file() || !full.exists()) => {
                options.write(true).create_new(true)
            }
            _ => options.write(true).create(true).truncate(true),
        };
        let file = options.open(full).map_err(|error| failed(strerror(&error)))?;
        Ok(if operator == "<" {
            Stream::Input(Rc::new(RefCell::new(BufReader::new(file))))
        } else {
            Stream::Output(Rc::new(file))
        })
    }

    /// Opens `/dev/tcp/HOST/PORT`.
    fn connect(&self, host: &str, port: &str) -> Result<Stream, String> {
        let port = port.parse().map_err(|_| "bad port")?;
        let keep_waiting = &mut || self.pending_interruption().is_none();
        let socket =
            net::resolve(host, keep_waiting).and_then(|all| net::connect(&all, port, None, None, keep_waiting));
        Ok(Stream::Socket(Rc::new(socket.map_err(|error| error.to_string())?), Rc::default()))
    }
}

/// Returns an error's message without Rust's `(os error 44)` suffix.
pub(crate) fn strerror(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::NotFound => "No such file or directory".to_owned(),
        io::ErrorKind::PermissionDenied if error.raw_os_error() == Some(libc::EPERM) => {
            "Operation not permitted".to_owned()
        }
        io::ErrorKind::PermissionDenied => "Permission denied".to_owned(),
        io::ErrorKind::IsADirectory => "Is a directory".to_owned(),
        _ => {
            let text = error.to_string();
            text.split(" (os error").next().unwrap_or(&text).to_owned()
        }
    }
}
