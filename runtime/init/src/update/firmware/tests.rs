//! `signed.efi` is an empty program that `sbsign` has signed with the certificate `signer`, which `authority` has issued.
//! `namesake` has the authority's name and another key. `sbsiglist` has made the lists.

use std::io::Write as _;

use ring::digest::{SHA256, digest};

use super::database::{Databases, Refusal};
use super::program::{Program, descend};

const SIGNED: &[u8] = include_bytes!("tests/signed.efi");
const SIGNER: &[u8] = include_bytes!("tests/signer.esl");
const AUTHORITY: &[u8] = include_bytes!("tests/authority.esl");
const NAMESAKE: &[u8] = include_bytes!("tests/namesake.esl");

fn read(bytes: &[u8]) -> Option<Program> {
    let mut file = tempfile::tempfile().expect("a file");
    file.write_all(bytes).expect("written");
    Program::read(&file).expect("readable")
}

fn verify(program: &[u8], allowed: &[u8], forbidden: &[u8]) -> Result<(), Refusal> {
    Databases { allowed: allowed.into(), forbidden: forbidden.into() }.verify(&read(program).expect("a program"))
}

fn list(kind: u32, data: &[u8]) -> Vec<u8> {
    let size = 16 + data.len() as u32;
    [[kind, 0, 0, 0, 28 + size, 0, size, 0, 0, 0, 0].map(u32::to_le_bytes).as_flattened(), data].concat()
}

fn program_digest(program: &[u8]) -> Vec<u8> {
    list(0xc1c4_1626, read(program).expect("a program").digest.as_ref())
}

fn certificate_digest(certificates: &[u8]) -> Vec<u8> {
    let signed = descend(&certificates[44..], &[0]).expect("a certificate");
    list(0x3bd2_a492, &[digest(&SHA256, signed).as_ref(), &[0; 16]].concat())
}

#[test]
fn db_must_name_the_signer_its_issuer_or_the_program() {
    for allowed in [SIGNER, AUTHORITY, &program_digest(SIGNED)] {
        assert_eq!(verify(SIGNED, &[NAMESAKE, allowed].concat(), NAMESAKE), Ok(()));
    }
    for allowed in [NAMESAKE, &[], &[0; 100], &SIGNER[..100]] {
        assert_eq!(verify(SIGNED, allowed, &[]), Err(Refusal::NotEnrolled));
    }
}

#[test]
fn dbx_overrides_db() {
    let [signer, authority] = [SIGNER, AUTHORITY].map(certificate_digest);
    for forbidden in [SIGNER, AUTHORITY, &program_digest(SIGNED), &signer, &authority] {
        assert_eq!(verify(SIGNED, AUTHORITY, &[NAMESAKE, forbidden].concat()), Err(Refusal::Revoked));
    }
}

#[test]
fn changed_program_counts_as_unsigned() {
    let mut changed = SIGNED.to_vec();
    changed[600] ^= 1;

    assert_eq!(verify(&changed, SIGNER, &[]), Err(Refusal::Unsigned));
    assert_eq!(verify(&changed, &program_digest(&changed), &[]), Ok(()));
}

#[test]
fn truncated_program_is_rejected() {
    assert_eq!(read(SIGNED).map(|program| program.machine), Some(0x8664));
    for length in (0..SIGNED.len()).step_by(37) {
        assert!(read(&SIGNED[..length]).is_none(), "{length}");
    }
}
