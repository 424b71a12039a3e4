//! The Job, CronJob, DaemonSet and StatefulSet controllers against a model of the API server, in virtual time.

mod cron_job;
mod daemon_set;
mod indexed_job;
mod job;
mod model;
mod stateful_set;
