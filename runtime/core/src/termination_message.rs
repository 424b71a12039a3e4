//! Container termination messages and their size limits (STATE-06).

use alloc::string::String;

use crate::status::{ContainerState, PodStatus, Terminated};

/// Maximum number of bytes read from the end of the file at `terminationMessagePath`.
pub const MAX_FILE_BYTES: usize = 4096;
/// Maximum number of bytes taken from the end of the log if the file is empty.
pub const MAX_LOG_BYTES: usize = 2048;
/// Maximum number of lines taken from the end of the log.
pub const MAX_LOG_LINES: usize = 80;
/// Maximum total size of a pod's termination messages in bytes, divided equally among its containers.
pub const MAX_POD_BYTES: usize = 12 * 1024;

/// Returns the message from a file's contents, truncated to the limit. Invalid UTF-8 becomes U+FFFD.
pub fn from_file(bytes: &[u8]) -> String {
    // Skip the continuation bytes of a character whose first byte was not read.
    let torn = bytes.iter().take(3).take_while(|byte| **byte & 0xc0 == 0x80).count();
    tail(&String::from_utf8_lossy(&bytes[torn..]), MAX_FILE_BYTES).into()
}

/// Returns the message from the end of a log. Each line includes its line feed, if it has one.
pub fn from_log<'a>(lines: impl DoubleEndedIterator<Item = &'a str>) -> String {
    let mut last: alloc::vec::Vec<&str> = lines.rev().take(MAX_LOG_LINES).collect();
    last.reverse();
    tail(&last.concat(), MAX_LOG_BYTES).into()
}

/// Joins the runtime's message and the container's own message.
pub fn join(runtime: &str, container: &str) -> String {
    let colon = if runtime.is_empty() || container.is_empty() { "" } else { ": " };
    [runtime, colon, container].concat()
}

/// Truncates each message in a status to an equal share of the pod's limit, given the number of `containers`.
pub(crate) fn truncate_to_pod_limit(status: &mut PodStatus, containers: usize) {
    let max_len = MAX_POD_BYTES / containers.max(1);
    let lists =
        [&mut status.init_container_statuses, &mut status.container_statuses, &mut status.ephemeral_container_statuses];
    for container in lists.into_iter().flatten() {
        if let ContainerState::Terminated(end) = &mut container.state {
            truncate(end, max_len);
        }
        if let Some(end) = &mut container.last_state {
            truncate(end, max_len);
        }
    }
}

fn truncate(end: &mut Terminated, max_len: usize) {
    end.message.truncate(end.message.floor_char_boundary(max_len));
}

/// Returns the end of `text`, within the byte limit and starting at a character boundary.
fn tail(text: &str, max_len: usize) -> &str {
    &text[text.ceil_char_boundary(text.len().saturating_sub(max_len))..]
}
