//! Selects among the precompiled code of a stored image.

use std::collections::BTreeSet;
use std::fs::File;

use husk_engine::{ENGINE_VERSION, PrecompiledCode, is_release_1_code};

use super::ImageStore;
use crate::Digest;
use crate::code::{AcceptedCode, FIRST_ENGINE, HUSK_FUEL, metering_name};
use crate::index::Record;

impl ImageStore {
    /// Returns the precompiled code of an image that this node can use, the fastest first. The engine verifies its digest.
    pub(super) fn code(&self, record: &Record) -> Vec<PrecompiledCode> {
        let metering = metering_name(self.metering());
        let is_usable = |code: &&AcceptedCode| record.signed_by.is_some() && code.runs_on(ENGINE_VERSION, metering);
        let mut code: Vec<_> = record.code.iter().filter(is_usable).collect();
        code.sort_by_key(|code| code.metering != HUSK_FUEL);

        let to_precompiled = |code: &AcceptedCode| PrecompiledCode {
            module: code.module.bytes(),
            path: self.repaired_blob(code.blob),
            digest: code.blob.bytes(),
        };
        code.into_iter().map(to_precompiled).collect()
    }

    /// Returns the digests of the modules that release 1 has precompiled, and no later version has built again.
    pub(super) fn release_1_modules(&self, record: &Record) -> Vec<[u8; 32]> {
        let of_first_engine = || record.code.iter().filter(|code| code.engine == FIRST_ENGINE);
        // Release 1 had no such counter, which saves reading the code of most later bundles.
        if of_first_engine().any(|code| code.metering == HUSK_FUEL) {
            return Vec::new();
        }

        let is_of_release_1 = |module: &Digest| {
            let mut code = record.code.iter().filter(|code| code.module == *module);
            code.all(|code| File::open(self.repaired_blob(code.blob)).and_then(is_release_1_code).unwrap_or(false))
        };
        let candidates: BTreeSet<Digest> = of_first_engine().map(|code| code.module).collect();
        candidates.into_iter().filter(is_of_release_1).map(|module| module.bytes()).collect()
    }
}
