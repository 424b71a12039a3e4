//! The labels and annotations through which a board's Node reports and receives system updates.

/// The label with the version of the running system.
pub const VERSION_LABEL: &str = "husk.dev/system-version";

/// The label with the version that a reset would boot. It changes when an update is committed.
pub const COMMITTED_LABEL: &str = "husk.dev/committed-version";

/// The label with the name of the board.
pub const BOARD_LABEL: &str = "husk.dev/board";

/// The annotation with the update status in JSON. Only the Node of a board with A/B slots has it.
pub const STATUS: &str = "husk.dev/update-status";

/// The annotation that requests the update at a URL.
pub const URL: &str = "husk.dev/update-url";

/// The annotation that, if it is `true`, makes the board stage the requested update without switching to it.
pub const STAGE_ONLY: &str = "husk.dev/update-stage-only";

/// The annotation that, if it is `true`, allows the requested update to be older than the running system.
pub const ALLOW_DOWNGRADE: &str = "husk.dev/update-allow-downgrade";

/// All annotations that make up a request.
pub const REQUEST: [&str; 3] = [URL, STAGE_ONLY, ALLOW_DOWNGRADE];
