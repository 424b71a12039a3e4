//! Applies access control to requests: authentication, impersonation and authorization, in that order.

mod impersonation;
mod request_info;
pub(super) mod reviews;
mod token_request;

use std::sync::Arc;

use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, CONNECTION, HeaderValue};
use hyper::{Method, Request};

use self::request_info::RequestInfo;
use crate::access::rbac;
use crate::access::tokens::API_AUDIENCE;
use crate::access::user::{ADMIN, MASTERS, REQUESTER, Requester, User};
use crate::http::api::Api;
use crate::http::credentials::Credentials;
use crate::http::respond::{self, Response};
use crate::status::ApiError;

impl Api {
    /// Handles a request if its user may make it. `credentials` are those of a TLS listener, or `None` for a local
    /// listener, whose clients are administrators.
    pub(super) async fn handle_guarded(
        &self,
        credentials: Option<&Credentials>,
        request: &mut Request<Incoming>,
    ) -> Response {
        let Some(user) = self.authenticate(credentials, request).await else { return unauthorized() };
        let user = match self.authorize(user, request).await {
            Ok(user) => user,
            Err(error) => return respond::error(&error),
        };
        let (is_patch, has_authority) = (request.method() == Method::PATCH, self.authority().is_some());
        REQUESTER.scope(Arc::new(Requester { user, is_patch, has_authority }), self.handle(request)).await
    }

    async fn authenticate(&self, credentials: Option<&Credentials>, request: &Request<Incoming>) -> Option<User> {
        let header = request.headers().get(AUTHORIZATION).and_then(|value| value.to_str().ok()?.split_once(' '));
        let token = header.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer")).map(|(_, token)| token.trim());
        // A service account token is honoured on local listeners too, so that it never has more rights than its account.
        if let Some((authority, token)) = self.authority().zip(token)
            && let Some(claims) = authority.verify(token)
        {
            let result = authority.authenticate(self.objects(), &claims, &[API_AUDIENCE]).await;
            return result.inspect_err(|reason| tracing::debug!(reason, "token rejected")).ok().map(|(user, _)| user);
        }
        match credentials {
            Some(credentials) => credentials.owner(token?).map(User::administrator),
            None => Some(User::administrator(ADMIN)),
        }
    }

    /// Returns the user on whose behalf the request is made, if that user may make it.
    async fn authorize(&self, user: User, request: &Request<Incoming>) -> Result<User, ApiError> {
        let user = impersonation::apply(self.objects(), user, request.headers()).await?;
        if !user.is_in(MASTERS) {
            let info = RequestInfo::new(request.method(), request.uri());
            rbac::authorize(self.objects(), &user, &info.attributes()).await?;
        }
        Ok(user)
    }
}

/// Returns the 401 response, which also closes the connection.
fn unauthorized() -> Response {
    let mut response = respond::error(&ApiError::new(401, "Unauthorized", "Unauthorized"));
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    response
}
