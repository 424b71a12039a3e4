//! Extracts a few fields from X.509 certificates (RFC 5280), which `rustls` verifies but does not expose.

use std::net::IpAddr;
use std::time::{Duration, SystemTime};

const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const OID: u8 = 0x06;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
const VERSION: u8 = 0xa0;
const EXTENSIONS: u8 = 0xa3;
const DNS_NAME: u8 = 0x82;
const IP_ADDRESS: u8 = 0x87;

const COMMON_NAME: &[u8] = &[0x55, 4, 3];
const ORGANIZATION: &[u8] = &[0x55, 4, 10];
const SUBJECT_ALT_NAME: &[u8] = &[0x55, 29, 17];

/// The subject and the validity period of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CertificateInfo {
    /// The subject's common name, which Kubernetes uses as the user name. It may be empty.
    pub common_name: String,
    /// The subject's organizations, which Kubernetes uses as the groups.
    pub organizations: Vec<String>,
    /// The DNS names and IP addresses among the subject's alternative names.
    pub names: Vec<String>,
    /// The start of the validity period. A time before 1970 is reported as 1970.
    pub not_before: SystemTime,
    /// The end of the validity period.
    pub not_after: SystemTime,
    /// The `SubjectPublicKeyInfo` in DER.
    pub(crate) public_key: Vec<u8>,
}

impl CertificateInfo {
    /// Parses a certificate in DER, without verifying it. Returns `None` if it is malformed.
    pub fn parse(der: &[u8]) -> Option<Self> {
        let mut fields = Reader(der).nested(SEQUENCE)?.nested(SEQUENCE)?;
        if fields.0.first() == Some(&VERSION) {
            fields.element()?;
        }
        let (_serial, _algorithm, _issuer) = (fields.element()?, fields.element()?, fields.element()?);
        let mut validity = fields.nested(SEQUENCE)?;
        let (not_before, not_after) = (time(validity.element()?)?, time(validity.element()?)?);
        let mut subject = fields.nested(SEQUENCE)?;
        let before = fields.0;
        fields.nested(SEQUENCE)?;
        let public_key = before[..before.len() - fields.0.len()].to_vec();
        let (mut common_name, mut organizations) = (String::new(), Vec::new());
        while !subject.0.is_empty() {
            let mut attributes = subject.nested(SET)?;
            while !attributes.0.is_empty() {
                let mut attribute = attributes.nested(SEQUENCE)?;
                let (kind, (_, value)) = (attribute.nested(OID)?.0, attribute.element()?);
                match kind {
                    COMMON_NAME => common_name = String::from_utf8(value.to_vec()).ok()?,
                    ORGANIZATION => organizations.push(String::from_utf8(value.to_vec()).ok()?),
                    _ => {}
                }
            }
        }
        let names = alternative_names(fields).unwrap_or_default();
        Some(Self { common_name, organizations, names, not_before, not_after, public_key })
    }

    /// Returns the name of the node, if this is a node's certificate.
    pub fn node_name(&self) -> Option<&str> {
        let is_node = self.organizations.iter().any(|group| group == "system:nodes");
        self.common_name.strip_prefix("system:node:").filter(|_| is_node)
    }
}

/// Returns the alternative names in the fields that follow the public key.
fn alternative_names(mut fields: Reader<'_>) -> Option<Vec<String>> {
    let (_, extensions) = std::iter::from_fn(|| fields.element()).find(|(tag, _)| *tag == EXTENSIONS)?;
    let mut extensions = Reader(extensions).nested(SEQUENCE)?;
    loop {
        let mut extension = extensions.nested(SEQUENCE)?;
        if extension.nested(OID)?.0 != SUBJECT_ALT_NAME {
            continue;
        }
        let (_, value) = std::iter::from_fn(|| extension.element()).last()?;
        let mut names = Reader(value).nested(SEQUENCE)?;
        let names = std::iter::from_fn(|| names.element()).filter_map(|(tag, name)| match (tag, name.len()) {
            (DNS_NAME, _) => String::from_utf8(name.to_vec()).ok(),
            (IP_ADDRESS, 4) => Some(IpAddr::from(<[u8; 4]>::try_from(name).ok()?).to_string()),
            (IP_ADDRESS, _) => Some(IpAddr::from(<[u8; 16]>::try_from(name).ok()?).to_string()),
            _ => None,
        });
        return Some(names.collect());
    }
}

fn time((tag, text): (u8, &[u8])) -> Option<SystemTime> {
    let digits = text.strip_suffix(b"Z").filter(|digits| digits.iter().all(u8::is_ascii_digit))?;
    let pairs: Vec<i8> = digits.chunks_exact(2).map(|pair| ((pair[0] - b'0') * 10 + pair[1] - b'0') as i8).collect();
    let (century, rest) = match (tag, digits.len()) {
        (UTC_TIME, 12) => (if pairs[0] < 50 { 20 } else { 19 }, &pairs[..]),
        (GENERALIZED_TIME, 14) => (pairs[0], &pairs[1..]),
        _ => return None,
    };
    let year = i16::from(century) * 100 + i16::from(rest[0]);
    let civil = jiff::civil::DateTime::new(year, rest[1], rest[2], rest[3], rest[4], rest[5], 0).ok()?;
    let seconds = civil.duration_since(jiff::civil::datetime(1970, 1, 1, 0, 0, 0, 0)).as_secs();
    SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(u64::try_from(seconds).unwrap_or(0)))
}

/// The unread part of a sequence of DER elements.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    /// Returns the tag and the content of the next element.
    fn element(&mut self) -> Option<(u8, &'a [u8])> {
        let (&[tag, first], rest) = self.0.split_first_chunk::<2>()?;
        let (length, rest) = match first {
            0..=0x7f => (usize::from(first), rest),
            0x81..=0x83 => {
                let (bytes, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
                (bytes.iter().fold(0, |length, byte| length << 8 | usize::from(*byte)), rest)
            }
            _ => return None,
        };
        let (content, rest) = rest.split_at_checked(length)?;
        self.0 = rest;
        Some((tag, content))
    }

    /// Returns the content of the next element, which must have the tag `expected`.
    fn nested(&mut self, expected: u8) -> Option<Self> {
        self.element().filter(|(tag, _)| *tag == expected).map(|(_, content)| Self(content))
    }
}
