//! Applies access control to requests: authentication, impersonation and authorization, in that order.

mod audit;
mod impersonation;
mod request_info;
pub(super) mod reviews;
pub(super) mod session;
mod token_request;

use std::pin::Pin;
use std::sync::Arc;

use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, CONNECTION, HeaderValue};
use hyper::{Method, Request};

use self::audit::AuditEntry;
use self::request_info::RequestInfo;
use crate::access::rbac;
use crate::access::token_file::token_id;
use crate::access::tokens::API_AUDIENCE;
use crate::access::user::{ADMIN, MASTERS, REQUESTER, Requester, User};
use crate::http::api::Api;
use crate::http::credentials::Credentials;
use crate::http::respond::{self, Response};
use crate::http::serve::limits::Client;
use crate::http::{status_page, uploads};
use crate::status::ApiError;

/// Upstream's reason and message for a request without valid credentials.
const UNAUTHORIZED: &str = "Unauthorized";

impl Api {
    /// Handles a request if its user may make it. `remote` has the client and the credentials of a TLS listener. It is
    /// `None` for a local listener, whose clients are administrators.
    ///
    /// The future contains those of all handlers. It is boxed, so that it is not copied into each enclosing future,
    /// and an idle connection does not reserve its memory.
    pub(super) fn handle_guarded<'a>(
        &'a self,
        remote: Option<(&'a Client, &'a Credentials)>,
        request: &'a mut Request<Incoming>,
    ) -> Pin<Box<dyn Future<Output = Response> + Send + 'a>> {
        Box::pin(self.handle_audited(remote, request))
    }

    async fn handle_audited(
        &self,
        remote: Option<(&Client, &Credentials)>,
        request: &mut Request<Incoming>,
    ) -> Response {
        let (client, credentials) = remote.unzip();
        let user = match self.authenticate(credentials, request).await {
            Ok(user) => user,
            Err(message) => {
                if let Some((client, token)) = client.zip(bearer_token(request)) {
                    client.log_rejected_token(token_id(&Credentials::digest(token)), &message);
                }
                return status_page::sign_in(request).unwrap_or_else(|| unauthorized(message));
            }
        };

        let entry = AuditEntry::new(&user, client.map(|client| client.address), request);
        let token = user.token.clone();
        let mut response = self.handle_authenticated(user, request).await;
        if let Some(entry) = entry {
            entry.finish(&response);
        }
        if let Some(token) = token {
            response.extensions_mut().insert(token);
        }
        response
    }

    async fn handle_authenticated(&self, user: User, request: &mut Request<Incoming>) -> Response {
        let user = match self.authorize(user, request).await {
            Ok(user) => user,
            Err(error) => return respond::error(&error),
        };
        let is_update = [Method::PATCH, Method::PUT].contains(request.method());
        let has_authority = self.authority().is_some();
        REQUESTER.scope(Arc::new(Requester { user, is_update, has_authority }), self.handle(request)).await
    }

    /// Returns the user of a request, or the message of its 401 response.
    async fn authenticate(
        &self,
        credentials: Option<&Credentials>,
        request: &Request<Incoming>,
    ) -> Result<User, String> {
        let token = bearer_token(request);
        // A known token is honoured on local listeners too, so that it never has more rights than its user.
        if let Some((authority, token)) = self.authority().zip(token)
            && let Some(claims) = authority.verify(token)
        {
            let result = authority.authenticate(self.objects(), &claims, &[API_AUDIENCE]).await;
            let result = result.inspect_err(|reason| tracing::debug!(reason, "token rejected"));
            return result.map(|(user, _)| user).map_err(|_| UNAUTHORIZED.to_owned());
        }
        match token.and_then(|token| self.listed_user(credentials, token)) {
            Some(user) => user.map_err(|reason| format!("{UNAUTHORIZED}: {reason}")),
            None if credentials.is_some() => Err(UNAUTHORIZED.to_owned()),
            None => Ok(User::administrator(ADMIN)),
        }
    }

    /// Looks up a token in the token file of a listener or, without one, in those of all listeners. Returns its user or
    /// the reason for rejecting it, or `None` if it is not listed.
    fn listed_user(&self, credentials: Option<&Credentials>, token: &str) -> Option<Result<User, String>> {
        let digest = Credentials::digest(token);
        match credentials {
            Some(Credentials { local_token: Some(local), .. }) if *local == digest => {
                Some(Ok(User::administrator(ADMIN)))
            }
            Some(credentials) => credentials.tokens.as_ref()?.authenticate(&digest),
            None => self.token_files().find_map(|file| file.authenticate(&digest)),
        }
    }

    /// Returns the user on whose behalf the request is made, if that user may make it.
    async fn authorize(&self, user: User, request: &Request<Incoming>) -> Result<User, ApiError> {
        let user = impersonation::apply(self.objects(), user, request.headers()).await?;
        if !user.is_in(MASTERS)
            && !status_page::allows(self, &user, request).await?
            && !uploads::allows(self, &user, request).await?
        {
            let info = RequestInfo::new(request.method(), request.uri());
            rbac::authorize(self.objects(), &user, &info.attributes()).await?;
        }
        Ok(user)
    }
}

fn bearer_token(request: &Request<Incoming>) -> Option<&str> {
    let (scheme, token) = request.headers().get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

/// Returns the 401 response, which also closes the connection.
fn unauthorized(message: String) -> Response {
    let mut response = respond::error(&ApiError::new(401, UNAUTHORIZED, message));
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    response
}
