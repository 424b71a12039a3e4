//! Seals a secret to the Secure Boot state with a TPM 2.0 (TPM 2.0 Library, part 3).
//!
//! The firmware records in PCR 7 whether Secure Boot is on, its keys, and which of them has verified each program. That
//! value is the same for all systems that the owner signs.

use std::fs::File;
use std::io::{self, Read as _, Write as _};

/// The kernel's resource manager, which frees all objects when the file is closed.
pub(crate) const DEVICE: &str = "/dev/tpmrm0";

/// Command codes.
const CREATE_PRIMARY: u32 = 0x131;
const CREATE: u32 = 0x153;
const LOAD: u32 = 0x157;
const UNSEAL: u32 = 0x15e;
const START_AUTH_SESSION: u32 = 0x176;
const PCR_READ: u32 = 0x17e;
const POLICY_PCR: u32 = 0x17f;
const PCR_EXTEND: u32 = 0x182;
const POLICY_GET_DIGEST: u32 = 0x189;

/// Handles.
const PCR_7: u32 = 7;
const OWNER: u32 = 0x4000_0001;
const NULL: u32 = 0x4000_0007;
const EMPTY_PASSWORD: u32 = 0x4000_0009;

/// `TPM_RC_POLICY_FAIL` for the first session.
const POLICY_FAILED: u32 = 0x99d;
/// `TPM_RC_INTEGRITY` for the first parameter.
const FOREIGN_OBJECT: u32 = 0x1df;
const HEADER_SIZE: usize = 10;
const DIGEST_SIZE: usize = 32;
const SHA_256: [u8; 2] = [0, 0x0b];
/// A `TPML_PCR_SELECTION` of PCR 7 in the bank SHA-256.
const SELECTION: [u8; 10] = [0, 0, 0, 1, 0, 0x0b, 3, 0x80, 0, 0];
/// The `TPMT_PUBLIC` of the usual storage key: ECC on P-256, restricted to decryption, with AES-128 in CFB mode.
const STORAGE_KEY: &[u8] =
    b"\x00\x23\x00\x0b\x00\x03\x04\x72\0\0\x00\x06\x00\x80\x00\x43\x00\x10\x00\x03\x00\x10\0\0\0\0";
/// The start of the `TPMT_PUBLIC` of sealed data: fixed to this TPM, and without `userWithAuth`, so that only its policy
/// opens it.
const SEALED_DATA: &[u8] = b"\x00\x08\x00\x0b\x00\x00\x04\x12";
/// An empty `outsideInfo` and `creationPCR`.
const NO_CREATION_DATA: [u8; 6] = [0; 6];

/// The states in which a sealed secret opens.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Binding {
    /// Only with the present value of PCR 7.
    SecureBoot,
    /// In any state, but only with this TPM.
    None,
}

/// An open TPM. The kernel keeps only three objects for it, so each sealing or unsealing needs a new one.
pub(crate) struct Tpm(File);

impl Tpm {
    pub(crate) fn open() -> io::Result<Self> {
        File::options().read(true).write(true).open(DEVICE).map(Self)
    }

    /// Returns a blob from which only this TPM can recover `secret`.
    pub(crate) fn seal(mut self, secret: &[u8], binding: Binding) -> io::Result<Vec<u8>> {
        // A policy on a bank that is off would hold in every state.
        let values = self.run(PCR_READ, &[], None, &SELECTION)?;
        if values.get(4..14) != Some(&SELECTION) || values.ends_with(&[0; DIGEST_SIZE]) {
            return Err(io::Error::other("the firmware records nothing in the TPM's bank SHA-256; enable that"));
        }

        let session = self.policy_session(binding)?;
        let policy = self.run(POLICY_GET_DIGEST, &[session], None, &[])?;
        let sensitive = sized(&[sized(&[]), sized(secret)].concat());
        // The policy is followed by no scheme and an empty name.
        let public = sized(&[SEALED_DATA, &policy, &[0, 0x10, 0, 0]].concat());

        let parent = self.storage_key()?;
        let created =
            self.run(CREATE, &[parent], Some(EMPTY_PASSWORD), &[&sensitive[..], &public, &NO_CREATION_DATA].concat())?;
        let (private, rest) = split_sized(created.get(4..).unwrap_or_default())?;
        Ok([sized(private), sized(split_sized(rest)?.0)].concat())
    }

    /// Recovers the secret of [`seal`](Self::seal).
    pub(crate) fn unseal(mut self, blob: &[u8], binding: Binding) -> io::Result<Vec<u8>> {
        let parent = self.storage_key()?;
        let object = handle(&self.run(LOAD, &[parent], Some(EMPTY_PASSWORD), blob)?)?;
        let session = self.policy_session(binding)?;

        let unsealed = self.run(UNSEAL, &[object], Some(session), &[])?;
        Ok(split_sized(unsealed.get(4..).unwrap_or_default())?.0.to_vec())
    }

    /// Changes PCR 7, so that nothing can be unsealed until the next boot.
    pub(crate) fn lock(&mut self) -> io::Result<()> {
        let digests = [&1_u32.to_be_bytes()[..], &SHA_256, &[0xff; DIGEST_SIZE]].concat();
        self.run(PCR_EXTEND, &[PCR_7], Some(EMPTY_PASSWORD), &digests).map(drop)
    }

    /// Derives the same key from the TPM's seed at every boot.
    fn storage_key(&mut self) -> io::Result<u32> {
        let parameters = [&sized(&[0; 4])[..], &sized(STORAGE_KEY), &NO_CREATION_DATA].concat();
        handle(&self.run(CREATE_PRIMARY, &[OWNER], Some(EMPTY_PASSWORD), &parameters)?)
    }

    /// Returns a session whose policy is the present value of PCR 7, or empty.
    fn policy_session(&mut self, binding: Binding) -> io::Result<u32> {
        // A nonce, no salt, the type `TPM_SE_POLICY`, and no cipher.
        let parameters = [&sized(&[0; 16])[..], &sized(&[]), &[1, 0, 0x10], &SHA_256].concat();
        let session = handle(&self.run(START_AUTH_SESSION, &[NULL, NULL], None, &parameters)?)?;
        if binding == Binding::SecureBoot {
            self.run(POLICY_PCR, &[session], None, &[&sized(&[])[..], &SELECTION].concat())?;
        }
        Ok(session)
    }

    /// Sends a command, and returns the response without its header.
    fn run(&mut self, code: u32, handles: &[u32], session: Option<u32>, parameters: &[u8]) -> io::Result<Vec<u8>> {
        let mut body: Vec<u8> = [code].iter().chain(handles).flat_map(|word| word.to_be_bytes()).collect();
        if let Some(session) = session {
            // Nine bytes: the handle, no nonce, no attributes and no password.
            body.extend([&9_u32.to_be_bytes()[..], &session.to_be_bytes(), &[0; 5]].concat());
        }
        body.extend(parameters);
        let tag = [0x80, 1 + u8::from(session.is_some())];
        self.0.write_all(&[&tag[..], &(6 + body.len() as u32).to_be_bytes(), &body].concat())?;

        let mut response = vec![0; 4096];
        let length = self.0.read(&mut response)?;
        response.truncate(length);
        match handle(response.get(HEADER_SIZE - 4..).unwrap_or_default())? {
            0 => Ok(response.split_off(HEADER_SIZE)),
            POLICY_FAILED => Err(denied("the Secure Boot keys have changed")),
            FOREIGN_OBJECT => Err(denied("the TPM has been cleared or replaced")),
            result => Err(io::Error::other(format!("the TPM answered command {code:#x} with error {result:#x}"))),
        }
    }
}

/// Returns an error that another boot would repeat.
pub(crate) fn denied(cause: &str) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, cause)
}

fn truncated() -> io::Error {
    io::Error::other("the TPM's response is truncated")
}

fn handle(response: &[u8]) -> io::Result<u32> {
    response.first_chunk().copied().map(u32::from_be_bytes).ok_or_else(truncated)
}

/// Returns a `TPM2B`.
fn sized(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u16).to_be_bytes(), bytes].concat()
}

/// Returns the content of the `TPM2B` at the start of `bytes`, and the rest.
fn split_sized(bytes: &[u8]) -> io::Result<(&[u8], &[u8])> {
    let split =
        bytes.split_first_chunk().and_then(|(size, rest)| rest.split_at_checked(u16::from_be_bytes(*size).into()));
    split.ok_or_else(truncated)
}
