//! The order of the preopened directories that a program expects.
//!
//! Release 1 put the volumes before the root, and release 2 after it. Most programs find a directory by its name, and
//! work with both. For the others, the compiler records a [`Usage`] in the name of an export, so that a node without a
//! compiler reads it from precompiled code.

use husk_compiler::preopens::Usage;

use crate::code::working_dir::{Lookup, Support};
use crate::host::fs::{FIRST_PREOPEN, Namespace};
use crate::spec::conventions::PreopenOrder;

/// Returns whether a program with this usage and support selects all its directories by position.
pub(crate) fn is_positional(usage: Usage, support: Support) -> bool {
    support == Support::FirstPreopen || (support == Support::Missing && usage.ignores_names)
}

/// The treatment of paths below a preopened directory whose position had another meaning in release 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ambiguity {
    None,
    /// A path that may be meant for the first volume causes a warning.
    WarnOfFirstVolume,
    /// A path that may be meant for the first volume goes there.
    PreferFirstVolume,
    /// The directory is a volume in the position that the next volume had. Any use causes a warning.
    WarnOfNextVolume,
}

/// The preopened directories of one instance.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Layout {
    /// The way in which the program learns its working directory.
    pub(crate) support: Support,
    pub(crate) order: PreopenOrder,
    /// The ambiguity of the first directory.
    pub(crate) first: Ambiguity,
    /// The ambiguity of the volumes that follow it, except for the last.
    pub(crate) later: Ambiguity,
}

impl Layout {
    /// The layout of most programs.
    pub(crate) const USUAL: Self = Self {
        support: Support::Patched,
        order: PreopenOrder::RootFirst,
        first: Ambiguity::None,
        later: Ambiguity::None,
    };

    /// Selects the layout for a program, and records a warning if the order is a guess.
    pub(crate) fn select(namespace: &Namespace, setting: Option<PreopenOrder>, support: Support, usage: Usage) -> Self {
        let fixed = |order| Self { support, order, first: Ambiguity::None, later: Ambiguity::None };
        let root_first = fixed(PreopenOrder::RootFirst);

        match (setting, support) {
            // The setting also overrides the working directory of such code.
            (Some(order), Support::Released(Lookup::FirstPreopen)) => {
                return Self { support: Support::FirstPreopen, ..fixed(order) };
            }
            (Some(order), _) => return fixed(order),
            (None, Support::Released(_)) => return fixed(PreopenOrder::VolumesFirst),
            _ if namespace.first_volume().is_none() => return root_first,
            _ => {}
        }

        if !is_positional(usage, support) {
            // Without `PWD`, Go takes the first directory for its working directory.
            let may_use_first = matches!(support, Support::Missing | Support::Pwd) && !namespace.has_working_dir();
            if usage.positions > 1 {
                namespace.warn_of_order("the root comes first");
            }
            let is_ambiguous = may_use_first || usage.positions != 0;
            return Self {
                first: if is_ambiguous { Ambiguity::WarnOfFirstVolume } else { Ambiguity::None },
                ..root_first
            };
        }

        let highest = usage.positions.checked_ilog2().unwrap_or(0) as usize;
        // In release 1 this position was the root, which a program rarely uses by number.
        let uses_last_volume = highest >= namespace.volume_count();
        let may_follow_release_1 = !namespace.has_working_dir() && namespace.may_have_volumes_first();
        if may_follow_release_1 && usage.positions & 1 == 1 && highest > 0 && !uses_last_volume {
            namespace.warn_of_order(&format!("the volumes start at descriptor {FIRST_PREOPEN}"));
            return fixed(PreopenOrder::VolumesFirst);
        }

        // If the program also uses later descriptors, redirecting the first would give two of them the same directory.
        let redirects = may_follow_release_1 && highest == 0;
        Self {
            first: if redirects { Ambiguity::PreferFirstVolume } else { Ambiguity::WarnOfFirstVolume },
            later: if uses_last_volume { Ambiguity::None } else { Ambiguity::WarnOfNextVolume },
            ..root_first
        }
    }
}
