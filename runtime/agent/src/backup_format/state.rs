//! The store's part of a backup, in the postcard format.

use std::io;
use std::sync::Arc;

use husk_core::record::PodRecord;
use serde::{Deserialize, Serialize};

use super::invalid;

/// The contents of a store at one moment.
#[derive(Deserialize, Serialize)]
pub(crate) struct State {
    pub(crate) objects: Vec<SavedObject>,
    pub(crate) records: Vec<(Arc<str>, Arc<[u8]>)>,
    pub(crate) facts: Vec<(Arc<str>, Arc<[u8]>)>,
}

#[derive(Deserialize, Serialize)]
pub(crate) struct SavedObject {
    pub(crate) resource: String,
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) uid: Arc<str>,
    pub(crate) body: Arc<[u8]>,
}

impl State {
    pub(crate) fn encode(&self) -> io::Result<Vec<u8>> {
        postcard::to_allocvec(self).map_err(|error| invalid(error.to_string()))
    }

    pub(crate) fn decode(bytes: &[u8]) -> io::Result<Self> {
        let state: Self = postcard::from_bytes(bytes).map_err(|_| invalid("its objects are damaged"))?;
        match state.records.iter().find(|(_, record)| PodRecord::from_bytes(record).is_err()) {
            Some((uid, _)) => Err(invalid(format!("the record of pod {uid} is damaged or needs a newer husk"))),
            None => Ok(state),
        }
    }
}
