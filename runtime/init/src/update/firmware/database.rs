//! Predicts whether Secure Boot accepts a program. The firmware enforces the decision, and the update's own signature
//! has already authenticated the program.

use husk_slots::der::{certificate_fields, content};
use ring::digest::{SHA256, SHA384, SHA512, digest};
use ring::signature::{self, UnparsedPublicKey};

use super::program::{Program, descend, number};

/// The types of an `EFI_SIGNATURE_LIST`, by the first fields of their GUIDs.
const PROGRAM_SHA256: u64 = 0xc1c4_1626;
const X509: u64 = 0xa5c0_59a1;
const X509_SHA256: u64 = 0x3bd2_a492;
const X509_SHA384: u64 = 0x7076_876e;
const X509_SHA512: u64 = 0x446d_bf63;

const LIST_HEADER_SIZE: usize = 28;
/// Size of the owner's GUID, with which each entry starts.
const OWNER_SIZE: usize = 16;

/// The reason for which firmware would not start a system.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    #[error("its husk.efi is missing or incomplete; build it with `husk card build`")]
    Malformed,
    #[error("it is for another CPU; build it from this board's kit")]
    WrongMachine,
    #[error("Secure Boot is on, and it has no valid signature; build it with `secureBoot`")]
    Unsigned,
    #[error("its certificate is not in the Secure Boot database db; enrol it, or sign with the enrolled key")]
    NotEnrolled,
    #[error("the Secure Boot database dbx revokes it or its certificate; use another version or key")]
    Revoked,
}

/// The contents of the variables `db` and `dbx`.
pub(super) struct Databases {
    pub(super) allowed: Vec<u8>,
    pub(super) forbidden: Vec<u8>,
}

impl Databases {
    pub(super) fn verify(&self, program: &Program) -> Result<(), Refusal> {
        let certificates = program.certificates();
        let matches = |&(kind, entry): &(u64, &[u8])| match kind {
            PROGRAM_SHA256 => entry == program.digest.as_ref(),
            X509 => certificates.iter().any(|own| *own == entry || is_issuer(entry, own) == Some(true)),
            _ => false,
        };

        let forbidden = entries(&self.forbidden);
        let is_revoked = |certificate: &[u8]| forbidden.iter().any(|entry| is_digest_of(*entry, certificate));
        if forbidden.iter().any(matches) || certificates.iter().copied().any(is_revoked) {
            return Err(Refusal::Revoked);
        }

        let mut refusal = if certificates.is_empty() { Refusal::Unsigned } else { Refusal::NotEnrolled };
        for (_, anchor) in entries(&self.allowed).into_iter().filter(matches) {
            if !is_revoked(anchor) {
                return Ok(());
            }
            refusal = Refusal::Revoked;
        }
        Err(refusal)
    }
}

/// Returns the type and the data of each entry in a series of `EFI_SIGNATURE_LIST`s.
fn entries(mut lists: &[u8]) -> Vec<(u64, &[u8])> {
    let mut entries = Vec::new();
    while let [Some(kind), Some(size), Some(extra), Some(entry_size)] = [0, 16, 20, 24].map(|at| number(lists, at, 4))
        && let Some(list) = lists.get(LIST_HEADER_SIZE.saturating_add(extra as usize)..size as usize)
        && entry_size as usize > OWNER_SIZE
    {
        entries.extend(list.chunks_exact(entry_size as usize).map(|entry| (kind, &entry[OWNER_SIZE..])));
        lists = &lists[size as usize..];
    }
    entries
}

/// Returns whether an entry has the digest of a certificate. Its time of revocation applies only to timestamped programs.
fn is_digest_of((kind, entry): (u64, &[u8]), certificate: &[u8]) -> bool {
    let algorithm = match kind {
        X509_SHA256 => &SHA256,
        X509_SHA384 => &SHA384,
        X509_SHA512 => &SHA512,
        _ => return false,
    };
    descend(certificate, &[0]).is_some_and(|signed| entry.starts_with(digest(algorithm, signed).as_ref()))
}

/// Returns whether an authority has signed a certificate for another key, or `None` if either is malformed.
fn is_issuer(authority: &[u8], certificate: &[u8]) -> Option<bool> {
    let [.., name, key] = certificate_fields(authority)?;
    let [_, _, issuer, .., own_key] = certificate_fields(certificate)?;
    if name != issuer || key == own_key {
        return Some(false);
    }

    // A bit string starts with its number of unused bits.
    let key = content(descend(key, &[1])?)?.get(1..)?;
    let proof = content(descend(certificate, &[2])?)?.get(1..)?;
    let signed = descend(certificate, &[0])?;
    let algorithms = [
        &signature::RSA_PKCS1_2048_8192_SHA256,
        &signature::RSA_PKCS1_2048_8192_SHA384,
        &signature::RSA_PKCS1_2048_8192_SHA512,
    ];
    Some(algorithms.into_iter().any(|algorithm| UnparsedPublicKey::new(algorithm, key).verify(signed, proof).is_ok()))
}
