//! Reads the DER of the certificates and signatures of Secure Boot.

/// The tag of an optional first field.
const CONTEXT_0: u8 = 0xa0;

/// Returns the serial number, the algorithm, the issuer, the validity, the subject and the key of a certificate.
pub fn certificate_fields(certificate: &[u8]) -> Option<[&[u8]; 6]> {
    let fields = children(children(certificate).first()?);
    // Version 1 has no field for the version.
    let start = usize::from(fields.first()?[0] == CONTEXT_0);
    fields[start..].first_chunk().copied()
}

/// Returns the elements inside the first element in `der`, each with its header.
pub fn children(der: &[u8]) -> Vec<&[u8]> {
    let mut rest = content(der).unwrap_or_default();
    let mut children = Vec::new();
    while let Some((whole, _)) = split(rest) {
        children.push(whole);
        rest = &rest[whole.len()..];
    }
    children
}

/// Returns the content of the first element in `der`.
pub fn content(der: &[u8]) -> Option<&[u8]> {
    split(der).map(|(_, content)| content)
}

/// Returns the first element in `der`, and its content.
fn split(der: &[u8]) -> Option<(&[u8], &[u8])> {
    let (header, length) = match *der.get(1)? {
        short @ ..=0x7f => (2, usize::from(short)),
        0x81 => (3, usize::from(*der.get(2)?)),
        0x82 => (4, usize::from(u16::from_be_bytes([*der.get(2)?, *der.get(3)?]))),
        _ => return None,
    };
    let whole = der.get(..header + length)?;
    Some((whole, &whole[header..]))
}
