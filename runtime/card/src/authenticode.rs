//! Signs UEFI programs for Secure Boot. A signature is a PKCS #7 `SignedData` (RFC 2315) with SHA-256 and RSA.

use husk_slots::der::certificate_fields;
use sha2::{Digest as _, Sha256};

use crate::error::Error;
use crate::pe::Program;

/// Tags of DER.
const INTEGER: u8 = 0x02;
const OCTET_STRING: u8 = 0x04;
const OBJECT_ID: u8 = 0x06;
const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const CONTEXT_0: u8 = 0xa0;
const NULL: &[u8] = &[0x05, 0];

/// Object identifiers.
const SIGNED_DATA: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x07\x02";
const CONTENT_TYPE: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x09\x03";
const MESSAGE_DIGEST: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x09\x04";
const RSA: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01";
const SHA_256: &[u8] = b"\x60\x86\x48\x01\x65\x03\x04\x02\x01";
const SPC_INDIRECT_DATA: &[u8] = b"\x2b\x06\x01\x04\x01\x82\x37\x02\x01\x04";
const SPC_PE_IMAGE_DATA: &[u8] = b"\x2b\x06\x01\x04\x01\x82\x37\x02\x01\x0f";
/// An `SpcPeImageData` with no flags and an empty file name.
const PE_IMAGE_DATA: &[u8] = b"\x30\x09\x03\x01\x00\xa0\x04\xa2\x02\x80\x00";

/// Returns the signature of a message with RSASSA-PKCS1-v1_5 and SHA-256.
type Sign = dyn Fn(&[u8]) -> Result<Vec<u8>, Error>;

/// The owner's key for the firmware's database `db`.
pub struct Signer {
    /// The certificate in DER.
    pub certificate: Vec<u8>,
    /// Signs with the certificate's key.
    pub sign: Box<Sign>,
}

impl Signer {
    /// Returns a program with this signature in place of any other.
    pub(crate) fn sign_program(&self, mut program: Program) -> Result<Vec<u8>, Error> {
        program.trim();
        let signature = self.signed_data(&program.digest())?;
        program.add_signature(&signature);
        Ok(program.into_bytes())
    }

    fn signed_data(&self, digest: &[u8]) -> Result<Vec<u8>, Error> {
        let invalid = || Error::Invalid("secureBoot.certificate: not an X.509 certificate".into());
        let [serial, _, issuer, ..] = certificate_fields(&self.certificate).ok_or_else(invalid)?;
        let id = |id: &[u8]| encode(OBJECT_ID, &[id]);
        let algorithm = |algorithm: &[u8]| encode(SEQUENCE, &[&id(algorithm), NULL]);
        let attribute = |kind: &[u8], value: &[u8]| encode(SEQUENCE, &[&id(kind), &encode(SET, &[value])]);
        let version = encode(INTEGER, &[&[1]]);

        let content = [
            encode(SEQUENCE, &[&id(SPC_PE_IMAGE_DATA), PE_IMAGE_DATA]),
            encode(SEQUENCE, &[&algorithm(SHA_256), &encode(OCTET_STRING, &[digest])]),
        ]
        .concat();
        let attributes = [
            attribute(CONTENT_TYPE, &id(SPC_INDIRECT_DATA)),
            attribute(MESSAGE_DIGEST, &encode(OCTET_STRING, &[&Sha256::digest(&content)])),
        ]
        .concat();
        let signature = (self.sign)(&encode(SET, &[&attributes]))?;

        let signer: [&[u8]; 6] = [
            &version,
            &encode(SEQUENCE, &[issuer, serial]),
            &algorithm(SHA_256),
            &encode(CONTEXT_0, &[&attributes]),
            &algorithm(RSA),
            &encode(OCTET_STRING, &[&signature]),
        ];
        let signed: [&[u8]; 5] = [
            &version,
            &encode(SET, &[&algorithm(SHA_256)]),
            &encode(SEQUENCE, &[&id(SPC_INDIRECT_DATA), &encode(CONTEXT_0, &[&encode(SEQUENCE, &[&content])])]),
            &encode(CONTEXT_0, &[&self.certificate]),
            &encode(SET, &[&encode(SEQUENCE, &signer)]),
        ];
        Ok(encode(SEQUENCE, &[&id(SIGNED_DATA), &encode(CONTEXT_0, &[&encode(SEQUENCE, &signed)])]))
    }
}

/// Returns the `subjectPublicKeyInfo` of a certificate. It ends with the key.
pub fn signed_public_key(certificate: &[u8]) -> Option<&[u8]> {
    certificate_fields(certificate).map(|[.., key]| key)
}

fn encode(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length: Vec<u8> = content.len().to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect();
    match content.len() {
        short @ ..0x80 => [&[tag, short as u8], &content[..]].concat(),
        _ => [&[tag, 0x80 | length.len() as u8], &length[..], &content].concat(),
    }
}
