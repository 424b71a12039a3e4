//! Admission for access.

use super::Admission;
use crate::status::ApiError;

pub(super) async fn admit(_: &mut Admission<'_>) -> Result<(), ApiError> {
    Ok(())
}
