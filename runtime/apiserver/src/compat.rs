//! Deprecated items that programs written against a release still use.

use std::net::IpAddr;

use husk_core::event::EventKind;

use crate::{
    Api, Check, Involved, Listener, NodeCondition, NodeInfo, NodeReport, NodeReportOptions, Objects, StorageError,
    controllers, serve_connections,
};

#[doc(hidden)]
#[deprecated(note = "use `Registry::create_default_namespaces`, `controllers::run` and `serve_connections`")]
pub async fn serve(api: Api, listeners: Vec<Listener>) -> Result<(), StorageError> {
    api.registry().create_default_namespaces().await?;
    tokio::select! {
        () = controllers::run(api.registry().clone()) => {}
        () = serve_connections(api.clone(), listeners) => {}
    }
    Ok(())
}

#[doc(hidden)]
#[deprecated(note = "renamed to `NodeReport`")]
pub type NodeFacts = crate::NodeReport;

#[doc(hidden)]
#[deprecated(note = "renamed to `Endpoint`")]
pub use crate::Endpoint as Door;

#[doc(hidden)]
#[deprecated(note = "renamed to `DecodedObject`")]
pub type Reading = crate::DecodedObject;

impl Objects {
    #[doc(hidden)]
    #[deprecated(note = "use `report_node_with_options`")]
    pub async fn report_node_with_addresses(
        &self,
        report: &NodeReport,
        addresses: &[IpAddr],
    ) -> Result<(), StorageError> {
        self.report_node_with_options(report, NodeReportOptions { addresses, conditions: &[] }).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use `report_node_with_options`")]
    pub async fn report_node_with_conditions(
        &self,
        report: &NodeReport,
        addresses: &[IpAddr],
        conditions: &[NodeCondition],
    ) -> Result<(), StorageError> {
        self.report_node_with_options(report, NodeReportOptions { addresses, conditions }).await
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `record_occurrence`")]
    pub async fn record_remark(
        &self,
        about: Involved<'_>,
        node: &str,
        kind: EventKind,
        reason: &'static str,
        message: &str,
    ) -> Result<(), StorageError> {
        self.record_occurrence(about, node, kind, reason, message).await
    }
}

impl Api {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `with_checks`")]
    pub fn checked(self, checks: Vec<Check>) -> Self {
        self.with_checks(checks)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `node_info`")]
    pub fn device(&self) -> &NodeInfo {
        self.node_info()
    }
}

#[doc(hidden)]
#[deprecated(note = "renamed to `NodeInfo`")]
pub type Device = crate::NodeInfo;
