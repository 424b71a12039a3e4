//! Checks the release of a dry run.

use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use husk_api::internal::bundle::BUNDLE_PREFIX;
use husk_api::manifest::Strictness;
use husk_api::static_pod::Source;
use husk_images::bundle::ForNode;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::Releases;
use super::check::Candidate;
use super::edition::Edition;
use super::item::TrialAnnotation;
use crate::sources::contents::Contents;
use crate::sources::objects;
use crate::sources::static_pods::claimed_contents;

/// Maximum time for the loop of the releases to answer.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A request to check one version of a file.
pub(crate) struct Rehearsal {
    file: String,
    contents: Contents,
    problems: mpsc::Sender<Vec<String>>,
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

impl Releases {
    pub(super) async fn rehearse(&self, Rehearsal { file, contents, problems }: Rehearsal) {
        let new = Edition::new(&contents, None, &self.sources.node_name);
        let empty = Edition::default();
        let candidate = Candidate {
            file: &file,
            base: Path::new(""),
            new: &new,
            running: self.sources.all.get(&file).map_or(&empty, |source| source.running()),
            others: &self.sources.latest_beside(&file),
            registry: &self.services.registry,
            node: &self.services.node,
            preparer: &self.services.preparer,
        };

        let found = if new.has_annotation(TrialAnnotation::Off) { Ok(Vec::new()) } else { candidate.problems().await };
        if let Ok(causes) = found {
            let texts = causes.iter().map(|it| format!("{}: {}", it.subject, it.message));
            let _ = problems.send(texts.map(|text| text.trim_start_matches(": ").to_owned()).collect());
        }
    }
}
