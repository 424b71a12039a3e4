//! The requests of dry runs, which the releases answer with the result of their check.

use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use husk_api::bundle::BUNDLE_PREFIX;
use husk_api::manifest::Strictness;
use husk_api::static_pod::Source;
use husk_images::bundle::ForNode;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::contents::Contents;
use super::objects;
use super::static_pods::claimed_contents;

/// Maximum time for the loop of the releases to answer.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A request to check one version of a file.
pub(crate) struct Rehearsal {
    pub(crate) file: String,
    pub(crate) contents: Contents,
    pub(crate) problems: mpsc::Sender<Vec<String>>,
}

/// Sends requests to the loop of the releases.
pub(crate) struct Rehearser(UnboundedSender<Rehearsal>);

impl Rehearser {
    pub(crate) fn new() -> (Self, UnboundedReceiver<Rehearsal>) {
        let (sender, receiver) = unbounded_channel();
        (Self(sender), receiver)
    }

    /// Returns the reasons why a bundle with this file would not start. It blocks.
    pub(crate) fn check(&self, bundle: &str, text: &str, node: &ForNode) -> Vec<String> {
        let file = format!("{BUNDLE_PREFIX}{bundle}.yaml");
        let source = Source { text, path: Path::new(&file), file: &file };
        let contents = match objects::file::read(&source, &node.name, &node.gates, Strictness::Lenient) {
            Ok(read) => claimed_contents(&source, read, &node.name),
            Err(problems) => return problems.iter().map(ToString::to_string).collect(),
        };

        let (problems, answer) = mpsc::channel();
        let _ = self.0.send(Rehearsal { file, contents, problems });
        answer.recv_timeout(TIMEOUT).unwrap_or_else(|_| vec!["the agent cannot check it now; try again".into()])
    }
}
