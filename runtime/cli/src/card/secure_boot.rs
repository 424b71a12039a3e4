//! Reads the owner's key for Secure Boot.

use std::path::Path;

use anyhow::{Context, Result, anyhow, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use husk_card::{Error, Signer, read_file, signed_public_key};
use husk_update::RecoverySecret;
use husk_util::pem;
use ring::rand::SystemRandom;
use ring::signature::{RSA_PKCS1_SHA256, RsaKeyPair};

use super::description::SecureBoot;

const REMEDY: &str =
    "create both with `openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=db -keyout db.key -out db.crt`";

pub(super) fn signer(files: &SecureBoot) -> Result<Signer> {
    let certificate = first_block(&files.certificate, "CERTIFICATE")?;
    let certificate = certificate.with_context(|| format!("secureBoot.certificate: not a certificate; {REMEDY}"))?;

    let key = first_block(&files.key, "PRIVATE KEY")?.unwrap_or_default();
    let key = RsaKeyPair::from_pkcs8(&key).or_else(|_| RsaKeyPair::from_der(&key));
    let key = key.map_err(|_| anyhow!("secureBoot.key: not an unencrypted RSA key of 2048 to 4096 bits; {REMEDY}"))?;
    ensure!(
        signed_public_key(&certificate).is_some_and(|certified| certified.ends_with(key.public().as_ref())),
        "secureBoot: the certificate is for another key; name the matching one"
    );

    let sign = move |message: &[u8]| {
        let mut signature = vec![0; key.public().modulus_len()];
        let signed = key.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), message, &mut signature);
        signed.map(|()| signature).map_err(|_| Error::Invalid("secureBoot.key: cannot sign with it".into()))
    };
    Ok(Signer { certificate, sign: Box::new(sign) })
}

/// Derives the secret behind all recovery keys from the Secure Boot key, whose holder can open the data in any case.
pub(super) fn recovery_secret(signer: &Signer) -> Result<RecoverySecret> {
    // Signatures of PKCS #1 v1.5 are deterministic, and no program's signature covers this text.
    Ok(RecoverySecret::derive(&(signer.sign)(b"husk recovery keys 1")?))
}

/// Returns the DER of the first block whose label ends with `label`.
fn first_block(path: &Path, label: &str) -> Result<Option<Vec<u8>>> {
    let block = pem::blocks(&read_file(path)?).into_iter().find(|block| block.label().ends_with(label));
    let body = block.map(|block| block.to_string().lines().filter(|line| !line.starts_with('-')).collect::<String>());
    Ok(body.and_then(|body| BASE64_STANDARD.decode(body).ok()))
}
