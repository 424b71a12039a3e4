//! Extracts a few fields from X.509 certificates (RFC 5280), which `rustls` verifies but does not expose.

use std::net::IpAddr;
use std::time::SystemTime;

use der::asn1::{AnyRef, GeneralizedTime, UtcTime};
use der::{Encode as _, Reader as _, SliceReader, Tag, TagNumber, Tagged as _};

const VERSION: Tag = Tag::ContextSpecific { constructed: true, number: TagNumber::N0 };
const EXTENSIONS: Tag = Tag::ContextSpecific { constructed: true, number: TagNumber::N3 };
const DNS_NAME: Tag = Tag::ContextSpecific { constructed: false, number: TagNumber::N2 };
const IP_ADDRESS: Tag = Tag::ContextSpecific { constructed: false, number: TagNumber::N7 };

const COMMON_NAME: &[u8] = &[0x55, 4, 3];
const ORGANIZATION: &[u8] = &[0x55, 4, 10];
const SUBJECT_ALT_NAME: &[u8] = &[0x55, 29, 17];

/// The subject and the validity period of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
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
        let certificate = children(SliceReader::new(der).ok()?.decode().ok()?, Tag::Sequence)?;
        let mut fields = children(*certificate.first()?, Tag::Sequence)?;
        fields.retain(|field| field.tag() != VERSION);
        let [_serial, _algorithm, _issuer, validity, subject, public_key, ref optional @ ..] = fields[..] else {
            return None;
        };
        let [not_before, not_after] = children(validity, Tag::Sequence)?[..] else { return None };

        Some(Self {
            common_name: attributes(subject, COMMON_NAME)?.pop().unwrap_or_default(),
            organizations: attributes(subject, ORGANIZATION)?,
            names: alternative_names(optional).unwrap_or_default(),
            not_before: time(not_before)?,
            not_after: time(not_after)?,
            public_key: public_key.to_der().ok()?,
        })
    }

    /// Returns the name of the node, if this is a node's certificate.
    pub fn node_name(&self) -> Option<&str> {
        let is_node = self.organizations.iter().any(|group| group == "system:nodes");
        self.common_name.strip_prefix("system:node:").filter(|_| is_node)
    }

    /// Returns whether this has the form in which k3s and RKE2 issue a node's serving certificate: no organization, and
    /// as alternative names the common name, `localhost`, `127.0.0.1` and then any addresses that the node has claimed.
    pub(crate) fn is_of_k3s_kubelet(&self) -> bool {
        let [name, local, loopback, ..] = &self.names[..] else { return false };
        self.organizations.is_empty() && *name == self.common_name && local == "localhost" && loopback == "127.0.0.1"
    }
}

/// Returns the values of one type of attribute in a name.
fn attributes(name: AnyRef<'_>, oid: &[u8]) -> Option<Vec<String>> {
    let mut values = Vec::new();
    for set in children(name, Tag::Sequence)? {
        for attribute in children(set, Tag::Set)? {
            // Other attributes are not decoded, because `der` lacks some of their string types.
            let mut reader = SliceReader::new(attribute.value()).ok()?;
            if reader.decode::<AnyRef<'_>>().ok()?.value() == oid {
                values.push(text(reader.decode().ok()?)?);
            }
        }
    }
    Some(values)
}

/// Returns the alternative names in the fields that follow the public key.
fn alternative_names(fields: &[AnyRef<'_>]) -> Option<Vec<String>> {
    let extensions = content(*fields.iter().find(|field| field.tag() == EXTENSIONS)?)?;
    let mut extensions = children(extensions, Tag::Sequence)?.into_iter().filter_map(|it| children(it, Tag::Sequence));
    let extension = extensions.find(|parts| parts.first().is_some_and(|oid| oid.value() == SUBJECT_ALT_NAME))?;

    let names = children(content(*extension.last()?)?, Tag::Sequence)?;
    let names = names.into_iter().filter_map(|name| match (name.tag(), name.value().len()) {
        (DNS_NAME, _) => text(name),
        (IP_ADDRESS, 4) => Some(IpAddr::from(<[u8; 4]>::try_from(name.value()).ok()?).to_string()),
        (IP_ADDRESS, _) => Some(IpAddr::from(<[u8; 16]>::try_from(name.value()).ok()?).to_string()),
        _ => None,
    });
    Some(names.collect())
}

fn time(field: AnyRef<'_>) -> Option<SystemTime> {
    let digits = field.value().strip_suffix(b"Z").filter(|digits| digits.iter().all(u8::is_ascii_digit))?;

    match (field.tag(), digits) {
        // `der` rejects years before 1970, such as the year 1 that Go writes for an unset time.
        (Tag::UtcTime, [b'5' | b'6', ..]) if digits.len() == 12 => Some(SystemTime::UNIX_EPOCH),
        (Tag::GeneralizedTime, _) if digits.len() == 14 && digits < b"1970".as_slice() => Some(SystemTime::UNIX_EPOCH),
        (Tag::UtcTime, _) => Some(field.decode_as::<UtcTime>().ok()?.to_system_time()),
        _ => Some(field.decode_as::<GeneralizedTime>().ok()?.to_system_time()),
    }
}

fn text(field: AnyRef<'_>) -> Option<String> {
    String::from_utf8(field.value().to_vec()).ok()
}

/// Returns the element that an explicit tag or an octet string wraps.
fn content(wrapper: AnyRef<'_>) -> Option<AnyRef<'_>> {
    SliceReader::new(wrapper.value()).ok()?.decode().ok()
}

/// Returns the elements of a sequence or a set, which must have the tag `expected`.
fn children(parent: AnyRef<'_>, expected: Tag) -> Option<Vec<AnyRef<'_>>> {
    let mut reader = SliceReader::new(parent.value()).ok().filter(|_| parent.tag() == expected)?;
    std::iter::from_fn(|| (!reader.is_finished()).then(|| reader.decode().ok())).collect()
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, DnValue, KeyPair, PublicKeyData as _, date_time_ymd};

    use super::*;

    #[test]
    fn kubelet_of_k3s_differs_from_its_api_server() {
        let key = KeyPair::generate().expect("a key");
        for (common_name, names, is_of_kubelet) in [
            ("pump-1", "pump-1 localhost 127.0.0.1 10.0.0.1", true),
            ("pump-1", "pump-1 localhost 127.0.0.1 ::1 10.0.0.1", true),
            ("kube-apiserver", "kubernetes localhost 127.0.0.1 10.0.0.1", false),
            ("relay.example", "relay.example 10.0.0.1", false),
        ] {
            let mut params = CertificateParams::new(Vec::from_iter(names.split(' ').map(String::from))).expect("valid");
            params.distinguished_name.push(DnType::CommonName, common_name);

            let info = CertificateInfo::parse(params.self_signed(&key).expect("signed").der()).expect("well-formed");
            assert_eq!(info.is_of_k3s_kubelet(), is_of_kubelet, "{names}");
        }
    }

    #[test]
    fn unusual_dates_and_attributes_are_read() {
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::new(["a.example", "10.0.0.1", "fd00::1"].map(String::from)).expect("valid");
        params
            .distinguished_name
            .push(DnType::LocalityName, DnValue::UniversalString("Zürich".try_into().expect("valid")));
        params.distinguished_name.push(DnType::CommonName, "system:node:a");
        params.distinguished_name.push(DnType::OrganizationName, "system:nodes");

        for year in [1, 1949, 1950, 1969, 1970, 2049, 2050, 9999] {
            params.not_before = date_time_ymd(year, 12, 31);
            let info = CertificateInfo::parse(params.self_signed(&key).expect("signed").der()).expect("well-formed");
            assert_eq!(info.not_before, SystemTime::from(params.not_before).max(SystemTime::UNIX_EPOCH), "{year}");
            assert_eq!(info.node_name(), Some("a"));
            assert_eq!(info.names, ["a.example", "10.0.0.1", "fd00::1"]);
            assert_eq!(info.public_key, key.subject_public_key_info());
        }
    }
}
