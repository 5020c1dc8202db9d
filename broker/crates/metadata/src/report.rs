//! Asks another node for its report about itself.

use std::time::Duration;

use common::units::NodeId;
use peers::{CallError, Kind, Payload};
use serde::de::DeserializeOwned;

use crate::handle::Metadata;

/// How long another node may take for its report.
pub const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

impl Metadata {
    /// Returns the fields of another node's report that `T` has.
    pub async fn report_of<T: DeserializeOwned + Default>(
        &self,
        id: NodeId,
    ) -> Result<T, CallError> {
        let call = self.call_broker(id, Kind::Report, Payload::default(), REPORT_TIMEOUT);
        // A node of another release can have other fields.
        Ok(serde_json::from_slice(&call.await?).unwrap_or_default())
    }
}
