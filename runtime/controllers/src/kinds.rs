//! The kinds that the controllers read and write.

use k8s_openapi::api::{apps, batch, core};

use crate::Kind;

pub(crate) const CLAIM: Kind = Kind::of::<core::v1::PersistentVolumeClaim>();
pub(crate) const CRON_JOB: Kind = Kind::of::<batch::v1::CronJob>();
pub(crate) const DAEMON_SET: Kind = Kind::of::<apps::v1::DaemonSet>();
pub(crate) const DEPLOYMENT: Kind = Kind::of::<apps::v1::Deployment>();
pub(crate) const JOB: Kind = Kind::of::<batch::v1::Job>();
pub(crate) const NODE: Kind = Kind::of::<core::v1::Node>();
pub(crate) const POD: Kind = Kind::of::<core::v1::Pod>();
pub(crate) const REPLICA_SET: Kind = Kind::of::<apps::v1::ReplicaSet>();
pub(crate) const REPLICATION_CONTROLLER: Kind = Kind::of::<core::v1::ReplicationController>();
pub(crate) const REVISION: Kind = Kind::of::<apps::v1::ControllerRevision>();
pub(crate) const STATEFUL_SET: Kind = Kind::of::<apps::v1::StatefulSet>();

/// Returns the kinds that the controller of `kind` creates. The list is empty for a kind without a controller.
pub(crate) fn children(kind: Kind) -> &'static [Kind] {
    match kind {
        DEPLOYMENT => &[REPLICA_SET],
        REPLICA_SET | REPLICATION_CONTROLLER | JOB => &[POD],
        DAEMON_SET | STATEFUL_SET => &[POD, REVISION],
        CRON_JOB => &[JOB],
        _ => &[],
    }
}
