//! Requests to the node's own API or to the cluster's, within the namespace of one seed.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use husk_control_plane::ControlPlane;
use husk_test_support::client::send_request;
use serde_json::Value;

#[derive(Clone)]
pub(crate) enum Server<'a> {
    Agent(PathBuf),
    Cluster(&'a ControlPlane),
}

#[derive(Clone)]
pub(crate) struct Api<'a> {
    pub(crate) server: Server<'a>,
    /// The name of the node, which is also that of the namespace.
    pub(crate) node: String,
}

impl Api<'_> {
    /// Sends a request to an absolute path, or to one such as `pods/web`. Without a response, the status is 0.
    pub(crate) fn request(&self, method: &str, path: &str, body: Option<&Value>) -> (u16, Value) {
        let namespaced = |group| format!("{group}/namespaces/{}/{path}", self.node);
        let path = match path.split('/').next() {
            Some("") => path.to_owned(),
            Some("deployments") => namespaced("/apis/apps/v1"),
            Some("jobs" | "cronjobs") => namespaced("/apis/batch/v1"),
            _ => namespaced("/api/v1"),
        };

        match &self.server {
            Server::Cluster(plane) => plane.request(method, &path, body),
            Server::Agent(socket) => send_request(socket, method, &path, body).map_or((0, Value::Null), |response| {
                (response.code, response.body.parse().unwrap_or_else(|_| response.body.into()))
            }),
        }
    }

    pub(crate) fn get(&self, path: &str) -> Result<Value> {
        let (status, body) = self.request("GET", path, None);
        ensure!(status == 200, "GET {path}: {status}: {body}");
        Ok(body)
    }

    pub(crate) fn list(&self, path: &str) -> Result<Vec<Value>> {
        Ok(serde_json::from_value(self.get(path)?["items"].take())?)
    }

    /// Creates an object unless it exists.
    pub(crate) fn ensure(&self, path: &str, object: &Value) -> Result<()> {
        let (status, body) = self.request("POST", path, Some(object));
        ensure!(matches!(status, 201 | 409), "POST {path}: {status}: {body}");
        Ok(())
    }

    /// Deletes an object unless it is gone.
    pub(crate) fn delete(&self, path: &str) -> Result<()> {
        let (status, body) = self.request("DELETE", path, None);
        ensure!(matches!(status, 200 | 202 | 404), "DELETE {path}: {status}: {body}");
        Ok(())
    }
}

/// Returns the string at a JSON pointer, or an empty one.
pub(crate) fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}
