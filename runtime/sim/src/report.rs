//! Reports a failed run as a minimal case, in files that `husk simulate` can replay.

use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::broken::Violation;
use crate::counts::Counts;
use crate::manifest::manifest;
use crate::random::{self, Case};
use crate::run::check_case;
use crate::shrink::shrink;

/// A minimized failure.
#[derive(Clone, Debug, PartialEq)]
pub struct Report {
    /// The pods and their scenario.
    pub case: Case,
    /// The violation that the case causes.
    pub broken: Violation,
}

impl Report {
    /// Minimizes the case of a failing seed.
    pub fn of(seed: u64, broken: Violation) -> Self {
        let check = |case: &Case| check_case(case, &mut Counts::default());
        let (case, broken) = shrink(random::case(seed), broken, check);
        Self { case, broken }
    }

    /// Writes the manifest and the scenario, and returns their paths.
    ///
    /// # Errors
    /// Fails if the directory or its files cannot be written.
    pub fn write(&self, dir: &Path) -> io::Result<(PathBuf, PathBuf)> {
        fs::create_dir_all(dir)?;
        let (pods, scenario) = (dir.join("pods.yaml"), dir.join("scenario.yaml"));
        let heading = format!("# {}\n", self.broken.to_string().replace('\n', "\n# "));
        fs::write(&pods, heading.clone() + &manifest(&self.case.subjects))?;
        fs::write(&scenario, heading + &self.case.scenario.to_yaml())?;
        Ok((pods, scenario))
    }
}
