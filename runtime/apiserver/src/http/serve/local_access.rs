//! `POST /husk/local-access/PORT`: lends the rights of the Unix socket to a program that needs TCP, such as kubectl.
//!
//! The server opens a TLS listener on a loopback port, and returns a token for it. Neither is stored. The credential
//! plugin of `husk kubeconfig --local` repeats the request, so a kubeconfig stays valid when the agent restarts.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};

use husk_util::{inherit, monitor};
use hyper::body::Incoming;
use hyper::{Method, Request};
use serde_json::json;
use tokio::task::JoinSet;
use uuid::Uuid;

use super::limits::{Limits, Sizes};
use super::{Listener, accept};
use crate::access::authority::Authority;
use crate::http::api::Api;
use crate::http::bind::bind;
use crate::http::credentials::Credentials;
use crate::http::respond::{self, Response};
use crate::status::ApiError;

/// Maximum number of listeners. Kubeconfigs from different runs of the agent have different ports.
const MAX_LISTENERS: usize = 16;

/// The listeners that clients of the Unix socket have requested.
#[derive(Default)]
pub(crate) struct LocalAccess(Mutex<Listeners>);

#[derive(Default)]
struct Listeners {
    /// The token that all listeners accept.
    token: Option<String>,
    ports: Vec<u16>,
    tasks: JoinSet<()>,
}

impl LocalAccess {
    /// Waits until the listeners have finished their requests, after [`Api::end`].
    pub(super) async fn join(&self) {
        let mut tasks = std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner).tasks);
        while tasks.join_next().await.is_some() {}
    }
}

/// Returns the response, or `None` for any other request. The request must come from the Unix socket.
pub(super) fn handle(api: &Api, request: &Request<Incoming>) -> Option<Response> {
    let port = request.uri().path().strip_prefix("/husk/local-access/")?.parse().ok()?;
    let authority = api.authority().filter(|_| request.method() == Method::POST)?;

    let mut listeners = api.parts().local_access.0.lock().unwrap_or_else(PoisonError::into_inner);
    Some(match listeners.open(api, authority, port) {
        Ok(port) => {
            respond::json(200, &json!({"port": port, "authority": authority.certificate(), "token": listeners.token}))
        }
        Err(error) => {
            let message = format!("cannot listen on 127.0.0.1:{port}: {error}; run `husk kubeconfig --local` again");
            respond::error(&ApiError::new(409, "Conflict", message))
        }
    })
}

impl Listeners {
    /// Opens a listener unless there is one, and returns its port. Port 0 stands for any.
    fn open(&mut self, api: &Api, authority: &Authority, port: u16) -> io::Result<u16> {
        if let Some(open) = self.ports.iter().find(|open| port == 0 || port == **open) {
            return Ok(*open);
        }
        if self.ports.len() >= MAX_LISTENERS {
            return Err(io::Error::other("too many ports are open until the agent restarts"));
        }

        let token = self.token.get_or_insert_with(|| Uuid::new_v4().to_string());
        let credentials = Credentials::for_local_access(authority, token)?;
        let socket = bind(SocketAddr::from((Ipv4Addr::LOCALHOST, port)))?;
        let port = socket.local_addr()?.port();

        let serving = accept(api.clone(), Listener::Tls(socket, Arc::new(credentials)), Limits::new(Sizes::PODS));
        self.tasks.spawn(inherit(monitor("api-listener", serving)));
        self.ports.push(port);
        Ok(port)
    }
}
