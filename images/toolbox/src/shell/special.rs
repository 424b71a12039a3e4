//! Variables that the shell computes, such as `RANDOM` and `SECONDS`.

use std::borrow::Cow;
use std::cell::RefCell;
use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io::BufReader;
use std::rc::Weak;
use std::time::{Instant, SystemTime};

use super::Shell;
use super::variables::Value;

/// The state behind the computed variables.
#[derive(Clone, Default)]
pub(super) struct Special {
    /// `$$`, which subshells inherit.
    pub(super) shell_id: u64,
    /// The state of the generator of `RANDOM`, or `None` before its first use.
    pub(super) random: Option<u64>,
    /// A point in time, and the value of `SECONDS` at that point.
    pub(super) seconds: Option<(Instant, i64)>,
    /// The position of `getopts` in the argument `OPTIND`, or 0 at its start.
    pub(super) option_offset: usize,
    /// Number of enclosing operands of the arithmetic expression that is being evaluated.
    pub(super) arithmetic_depth: u32,
    /// The endless file, such as `/dev/urandom`, that was last opened as standard input.
    pub(super) endless_input: Weak<RefCell<BufReader<File>>>,
    /// The status of each stage of the last pipeline.
    pub(super) pipe_status: Vec<i32>,
    /// The names of the running functions, innermost first.
    pub(super) functions: Vec<String>,
    /// The paths of the running scripts, innermost first.
    pub(super) sources: Vec<String>,
}

impl Shell {
    /// Returns the value of a variable, whether it is stored or computed.
    pub(super) fn variable(&mut self, name: &str) -> Cow<'_, Value> {
        let since_epoch = || SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let list = |values: Vec<String>| Cow::Owned(Value::list(values));
        Cow::Owned(Value::Scalar(match name {
            "RANDOM" => {
                // The multiplier and the increment are those of Knuth's MMIX.
                let state = self.special.random.unwrap_or_else(|| RandomState::new().hash_one(()));
                let state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                self.special.random = Some(state);
                (state >> 49).to_string()
            }
            "SECONDS" if let Some((since, base)) = self.special.seconds => {
                base.saturating_add_unsigned(since.elapsed().as_secs()).to_string()
            }
            "EPOCHSECONDS" => since_epoch().as_secs().to_string(),
            "EPOCHREALTIME" => {
                let now = since_epoch();
                format!("{}.{:06}", now.as_secs(), now.subsec_micros())
            }
            "LINENO" => self.line.to_string(),
            "BASHPID" => self.process.id.to_string(),
            "PIPESTATUS" => return list(self.special.pipe_status.iter().map(i32::to_string).collect()),
            "FUNCNAME" => return list(self.special.functions.clone()),
            "BASH_SOURCE" => return list(self.special.sources.clone()),
            _ => return self.vars.all.get(name).map_or(Cow::Owned(Value::Unset), |known| Cow::Borrowed(&known.value)),
        }))
    }

    /// Applies the side effect of assigning to a variable.
    pub(super) fn note_assignment(&mut self, name: &str, value: &str) {
        let number = || value.parse::<i64>().unwrap_or(0);
        match name {
            "RANDOM" => self.special.random = Some(number() as u64),
            "SECONDS" => self.special.seconds = Some((Instant::now(), number())),
            "OPTIND" => self.special.option_offset = 0,
            _ => {}
        }
    }
}
