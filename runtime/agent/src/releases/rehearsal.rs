//! Checks the release of a dry run.

use std::path::Path;

use super::Releases;
use super::check::Candidate;
use super::edition::Edition;
use super::item::TrialAnnotation;
use crate::sources::rehearsals::Rehearsal;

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
