//! The MQTT message for a frame.

use std::time::SystemTime;

use embedded_can::{Frame, Id};

pub(crate) fn topic(prefix: &str, frame: &impl Frame) -> String {
    match frame.id() {
        Id::Standard(id) => format!("{prefix}/{:03x}", id.as_raw()),
        Id::Extended(id) => format!("{prefix}/{:08x}", id.as_raw()),
    }
}

/// Returns the JSON for a frame. That of a remote frame also has `"remote":true`.
pub(crate) fn payload(frame: &impl Frame, time: SystemTime) -> String {
    let time = humantime::format_rfc3339_millis(time);
    let id = match frame.id() {
        Id::Standard(id) => id.as_raw().into(),
        Id::Extended(id) => id.as_raw(),
    };
    let data: String = frame.data().iter().map(|byte| format!("{byte:02x}")).collect();
    let remote = if frame.is_remote_frame() { r#","remote":true"# } else { "" };
    format!(r#"{{"time":"{time}","id":{id},"data":"{data}"{remote}}}"#)
}

#[cfg(test)]
mod tests {
    use embedded_can::{ExtendedId, StandardId};
    use husk_guest::devices::CanFrame;

    use super::*;

    #[test]
    fn standard_and_extended_ids_have_different_topics() {
        let standard = CanFrame::new(StandardId::new(0x18).expect("11 bits"), &[1, 0xab]).expect("short");
        let extended = CanFrame::new_remote(ExtendedId::new(0x18).expect("29 bits"), 2).expect("short");
        assert_eq!([topic("can", &standard), topic("can", &extended)], ["can/018", "can/00000018"]);

        let json = payload(&standard, SystemTime::UNIX_EPOCH);
        assert_eq!(json, r#"{"time":"1970-01-01T00:00:00.000Z","id":24,"data":"01ab"}"#);
        assert!(payload(&extended, SystemTime::UNIX_EPOCH).ends_with(r#""data":"","remote":true}"#));
    }
}
