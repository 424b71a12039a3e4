//! Image settings of the node's configuration. They use the `KubeletConfiguration` field names where those exist.

use std::path::PathBuf;
use std::time::Duration;

use husk_engine::Compiler;

use crate::registry::Registries;
use crate::source::ImageSource;

/// Settings for pulling, storing and garbage collecting images.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImagesConfig {
    /// `imageSources`: local sources that images are pulled from, in order.
    pub sources: Vec<ImageSource>,
    /// Registries to pull from when no source has an image. `None` disables registry pulls.
    pub registries: Option<Registries>,
    /// `requireSignedBundles`: run containers only from images that were imported from a signed bundle.
    pub signed_only: bool,
    /// `imageGCHighThresholdPercent`: disk usage at which image garbage collection starts.
    pub high_threshold_percent: u8,
    /// `imageGCLowThresholdPercent`: disk usage that garbage collection reduces to.
    pub low_threshold_percent: u8,
    /// `imageMinimumGCAge`: images imported more recently than this are kept.
    pub minimum_age: Duration,
    /// `imageMaximumGCAge`: images unused for this long are removed regardless of disk usage. Zero disables this.
    pub maximum_age: Duration,
    /// Interval between disk usage checks.
    pub gc_period: Duration,
    /// `compiledCodeLimit`: maximum size of the compiled code cache in bytes.
    pub compiled_code_limit: u64,
    /// The compiler process, with `compileTimeout` and `compileMemory`. With `None`, the agent compiles in-process
    /// without limits.
    pub compiler: Option<Compiler>,
}

impl Default for ImagesConfig {
    fn default() -> Self {
        Self {
            sources: Vec::new(),
            registries: None,
            signed_only: false,
            high_threshold_percent: 85,
            low_threshold_percent: 80,
            minimum_age: Duration::from_secs(120),
            maximum_age: Duration::ZERO,
            gc_period: Duration::from_secs(300),
            compiled_code_limit: 256 << 20,
            compiler: None,
        }
    }
}

impl ImagesConfig {
    /// Adds a directory to the sources.
    pub fn with_source(mut self, folder: impl Into<PathBuf>) -> Self {
        self.sources.push(ImageSource::Folder(folder.into()));
        self
    }

    /// Validates the settings and returns one message per invalid field.
    pub fn problems(&self) -> Vec<String> {
        let (high, low) = (self.high_threshold_percent, self.low_threshold_percent);
        let rules = [
            (high > 100, format!("imageGCHighThresholdPercent: {high} is not between 0 and 100")),
            (low > 100, format!("imageGCLowThresholdPercent: {low} is not between 0 and 100")),
            (
                low >= high,
                format!("imageGCLowThresholdPercent: {low} must be less than imageGCHighThresholdPercent, {high}"),
            ),
            (
                !self.maximum_age.is_zero() && self.maximum_age <= self.minimum_age,
                "imageMaximumGCAge: must be greater than imageMinimumGCAge, or zero for never".to_owned(),
            ),
            (self.gc_period.is_zero(), "imageGCPeriod: must be greater than zero".to_owned()),
        ];
        let broken = rules.into_iter().filter(|(broken, _)| *broken).map(|(_, message)| message);
        broken.chain(self.registries.iter().flat_map(Registries::problems)).collect()
    }
}
