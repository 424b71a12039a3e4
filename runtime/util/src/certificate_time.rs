//! Validity periods of server certificates on a board that does not know the time.
//!
//! Such a board starts from the last time that it saved, so its clock is a lower bound for the real time. A certificate
//! that has expired by that clock has really expired, but one that is not valid yet has probably been issued since.

use std::path::Path;
use std::sync::Arc;

use tokio_rustls::rustls::client::WebPkiServerVerifier;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};

/// Path of the file that exists on a board for as long as its time is unknown.
pub const TIME_UNKNOWN_FILE: &str = "/run/husk-board/time-unknown";

/// Maximum number of certificates in a chain whose start may advance the time.
const MAX_CHAIN_LENGTH: usize = 8;

/// Calls `verify` with the time `now`. While a board's time is unknown, a chain that is not valid yet is verified again
/// at the time at which it becomes valid.
pub fn verify_from<T>(now: UnixTime, verify: impl Fn(UnixTime) -> Result<T, Error>) -> Result<T, Error> {
    verify_with(now, || Path::new(TIME_UNKNOWN_FILE).exists(), verify)
}

fn verify_with<T>(
    now: UnixTime,
    is_time_unknown: impl Fn() -> bool,
    verify: impl Fn(UnixTime) -> Result<T, Error>,
) -> Result<T, Error> {
    let mut result = verify(now);
    for _ in 0..MAX_CHAIN_LENGTH {
        match result {
            Err(Error::InvalidCertificate(CertificateError::NotValidYetContext { not_before, .. }))
                if is_time_unknown() =>
            {
                result = verify(not_before);
            }
            _ => break,
        }
    }
    result
}

/// The standard verifier of rustls, with [`verify_from`] applied to it.
#[derive(Debug)]
pub struct Verifier(pub Arc<WebPkiServerVerifier>);

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        verify_from(now, |time| self.0.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, time))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Returns whether a chain with these validity periods is accepted when the clock is at 100.
    fn is_accepted(is_time_unknown: bool, chain: &[(u64, u64)]) -> bool {
        let at = |seconds| UnixTime::since_unix_epoch(Duration::from_secs(seconds));
        let verify = |time: UnixTime| {
            chain.iter().try_for_each(|&(start, end)| {
                let error = match time.as_secs() {
                    now if now < start => CertificateError::NotValidYetContext { time, not_before: at(start) },
                    now if now > end => CertificateError::ExpiredContext { time, not_after: at(end) },
                    _ => return Ok(()),
                };
                Err(Error::InvalidCertificate(error))
            })
        };
        verify_with(at(100), || is_time_unknown, verify).is_ok()
    }

    #[test]
    fn future_chain_needs_unknown_time() {
        let chain = [(200, 400), (300, 900)];
        assert!(is_accepted(true, &chain));
        assert!(!is_accepted(false, &chain));
    }

    #[test]
    fn expired_chain_is_always_rejected() {
        assert!(!is_accepted(true, &[(0, 99)]));
        assert!(!is_accepted(true, &[(300, 400), (0, 200)]));
    }
}
