//! Authenticated requests to a registry: follows redirects and answers Basic and Bearer challenges.
//!
//! A token is used until a request is rejected with 401, and then replaced. Its expiry time is never compared with the
//! node's clock, which may be wrong.

use std::cell::RefCell;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http_auth::ChallengeParser;
use husk_api::go_json;
use husk_api::go_json::Shape;
use husk_util::SmallMap;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue, LOCATION, WWW_AUTHENTICATE};
use hyper::{Method, StatusCode};
use serde_json::Value;
use url::Url;

use super::failure::{Failure, PullErrorKind};
use super::http::{MAX_REDIRECTS, Response, secret};
use super::keyring::TOKEN_USER;
use super::rejection::Rejection;
use super::transport::Transport;
use crate::Reference;
use crate::access::Login;

/// Maximum size of a token server's response in bytes.
const MAX_TOKEN_RESPONSE: u64 = 1 << 20;

/// The requests for one image with one login.
pub(super) struct Session<'a> {
    pub(super) transport: &'a Transport,
    pub(super) image: &'a Reference,
    login: Option<&'a Login>,
    /// The actions on the repository for which tokens are requested.
    pub(super) actions: &'static str,
    /// The last challenge of each origin, and the `Authorization` header that answers it.
    authorizations: RefCell<SmallMap<String, (Challenge, HeaderValue)>>,
}

/// The credentials that a request may carry.
enum Credentials {
    /// The stored header of each origin that the request visits.
    Stored,
    /// At most a password, for the first origin. The host that names a token server receives the token, so a token
    /// request must not carry the stored header of another host.
    Password(Option<HeaderValue>),
}

/// A `WWW-Authenticate` challenge.
enum Challenge {
    Basic,
    Bearer { realm: String, service: Option<String>, scope: Option<String> },
}

impl<'a> Session<'a> {
    pub(super) fn new(transport: &'a Transport, image: &'a Reference, login: Option<&'a Login>) -> Self {
        Self { transport, image, login, actions: "pull", authorizations: RefCell::default() }
    }

    /// Authenticates if the API's base URL asks for it. Some registries send no challenge for a private repository.
    pub(super) async fn authenticate(&self) -> Result<(), Failure> {
        let response = self
            .follow(&Method::GET, self.transport.base.clone(), &HeaderMap::new(), &Bytes::new(), Credentials::Stored)
            .await?;
        // The scope of this challenge is a placeholder, if there is one.
        self.answer_challenge(&response, false).await.map(drop)
    }

    /// Sends a request. If it is rejected with a challenge, authenticates and sends it once more.
    pub(super) async fn send(&self, method: Method, url: &Url, headers: &HeaderMap) -> Result<Response, Failure> {
        self.send_body(method, url, headers, &Bytes::new()).await
    }

    /// Like [`send`](Self::send), for a request with a body.
    pub(super) async fn send_body(
        &self,
        method: Method,
        url: &Url,
        headers: &HeaderMap,
        body: &Bytes,
    ) -> Result<Response, Failure> {
        let response = self.follow(&method, url.clone(), headers, body, Credentials::Stored).await?;
        match self.answer_challenge(&response, true).await? {
            true => self.follow(&method, url.clone(), headers, body, Credentials::Stored).await,
            false => Ok(response),
        }
    }

    /// Sends a request and follows its redirects. Credentials are sent only to the origin that they are for.
    async fn follow(
        &self,
        method: &Method,
        mut url: Url,
        headers: &HeaderMap,
        body: &Bytes,
        credentials: Credentials,
    ) -> Result<Response, Failure> {
        let first_origin = origin(&url);
        for _ in 0..=MAX_REDIRECTS {
            let authorization = match &credentials {
                Credentials::Stored => self.authorizations.borrow().get(&origin(&url)).map(|(_, value)| value.clone()),
                Credentials::Password(password) => password.clone().filter(|_| origin(&url) == first_origin),
            };
            let mut headers = headers.clone();
            headers.extend(authorization.map(|value| (AUTHORIZATION, value)));
            let response = self.transport.send(method.clone(), &url, headers, body).await?;
            let location = response.headers().get(LOCATION).filter(|_| response.status().is_redirection());
            let Some(location) = location else { return Ok(response) };
            url = http_url(&url, location.to_str().ok())
                .ok_or_else(|| self.invalid(&url, "redirects to an invalid URL"))?;
        }
        Err(self.invalid(&url, &format!("redirects more than {MAX_REDIRECTS} times")))
    }

    /// Obtains the credentials that a 401 response asks for. Returns whether the request is worth sending again.
    async fn answer_challenge(&self, response: &Response, use_scope: bool) -> Result<bool, Failure> {
        if response.status() != StatusCode::UNAUTHORIZED {
            return Ok(false);
        }
        let url = response.url();
        // A rejected token must not be sent to the token server, which may have the same origin.
        let rejected = self.authorizations.borrow_mut().remove(&origin(url));
        // The login is for the registry alone, and not for a host that it redirects to.
        let password = self.login.filter(|_| self.transport.is_registry(url)).and_then(basic_authorization);
        let Some(challenge) = challenge(response.headers()).or(rejected.map(|(challenge, _)| challenge)) else {
            return Ok(false);
        };
        let authorization = match (&challenge, password) {
            (Challenge::Bearer { realm, service, scope }, password) => {
                let token_url =
                    self.token_url(url, realm, service.as_deref(), scope.as_deref().filter(|_| use_scope))?;
                let login = self.login.filter(|_| password.is_some());
                self.token(token_url, login).await?
            }
            (Challenge::Basic, Some(password)) => password,
            (Challenge::Basic, None) => return Ok(false),
        };
        self.authorizations.borrow_mut().insert(origin(url), (challenge, authorization));
        Ok(true)
    }

    fn token_url(&self, from: &Url, realm: &str, service: Option<&str>, scope: Option<&str>) -> Result<Url, Failure> {
        let mut url = http_url(from, Some(realm)).ok_or_else(|| self.invalid(from, "names an invalid token server"))?;
        let own_scope = format!("repository:{}:{}", self.image.path(), self.actions);
        let other_scopes = scope.iter().flat_map(|scope| scope.split_whitespace()).filter(|scope| *scope != own_scope);
        url.query_pairs_mut()
            .append_pair("scope", &own_scope)
            .extend_pairs(other_scopes.map(|scope| ("scope", scope)))
            .extend_pairs(service.iter().map(|service| ("service", service)));
        Ok(url)
    }

    /// Requests a token and returns it as an `Authorization` header.
    async fn token(&self, url: Url, login: Option<&Login>) -> Result<HeaderValue, Failure> {
        if login.is_some() && self.transport.base.scheme() == "https" && url.scheme() != "https" {
            let detail = "is a token server without TLS, so the password was not sent; give the registry a token realm \
                          that starts with https://";
            let message = format!("{}: {} {detail}", self.image, self.transport.server(&url));
            return Err(Failure::new(PullErrorKind::Denied, message));
        }
        let mut response = match login {
            Some(login) if login.username == TOKEN_USER => self.exchange(&url, &login.password).await?,
            _ => {
                let password = Credentials::Password(login.and_then(basic_authorization));
                self.follow(&Method::GET, url.clone(), &HeaderMap::new(), &Bytes::new(), password).await?
            }
        };
        if !response.status().is_success() {
            let rejection = Rejection::read(self.transport, response, true).await;
            let explanation = match rejection.status {
                401 | 403 => rejection.message.clone(),
                _ => format!("its token server {}", rejection.describe()),
            };
            return Err(rejection.unavailable(self.transport).unwrap_or_else(|| self.denied(&explanation)));
        }
        let body = self.transport.body(&mut response, MAX_TOKEN_RESPONSE).await?;
        let shape = Shape::Struct(&[("token", Shape::Text), ("access_token", Shape::Text)]);
        let json: Value = go_json::from_slice(&body, shape).unwrap_or_default();
        let token = ["token", "access_token"].into_iter().filter_map(|key| json[key].as_str()).find(|t| !t.is_empty());
        token
            .and_then(|token| secret(&format!("Bearer {token}")))
            .ok_or_else(|| self.invalid(&url, "returned no token"))
    }

    /// Presents an identity token, which is a refresh token of OAuth 2.0. The request follows no redirect, because its
    /// body holds the token.
    async fn exchange(&self, url: &Url, identity: &str) -> Result<Response, Failure> {
        let (scopes, others): (Vec<_>, Vec<_>) = url.query_pairs().partition(|(name, _)| name == "scope");
        let scopes: Vec<&str> = scopes.iter().map(|(_, scope)| &**scope).collect();
        let own = [("grant_type", "refresh_token"), ("client_id", "husk"), ("refresh_token", identity)];

        let mut form = url.clone();
        form.query_pairs_mut().clear().extend_pairs(own).extend_pairs(others).append_pair("scope", &scopes.join(" "));
        let body = Bytes::from(form.query().unwrap_or_default().to_owned());
        form.set_query(None);

        let headers = [(CONTENT_TYPE, HeaderValue::from_static("application/x-www-form-urlencoded"))];
        self.transport.send(Method::POST, &form, headers.into_iter().collect(), &body).await
    }

    /// Returns the failure for a request that the registry rejected with 401 or 403.
    pub(super) fn forbidden(&self, rejection: &Rejection) -> Failure {
        let is_registry = self.transport.is_registry(&rejection.url);
        if is_registry && (self.login.is_none() || self.authorizations.borrow().contains_key(&origin(&rejection.url))) {
            return self.denied(format!("{}{}", rejection.message, rejection.proxy_note).trim_start());
        }
        let note = if is_registry { "; it sent no Basic or Bearer challenge, so no credentials were sent" } else { "" };
        let (server, response) = (self.transport.server(&rejection.url), rejection.describe());
        Failure::new(PullErrorKind::Denied, format!("{}: {server} {response}{note}", self.image))
    }

    fn denied(&self, explanation: &str) -> Failure {
        let (host, image) = (&self.transport.host, self.image);
        let text = if explanation.is_empty() { String::new() } else { format!(" ({explanation})") };
        let message = match self.login {
            Some(login) => {
                format!("registry {host} denies {image} to user `{}` from {}{text}", login.username, login.from)
            }
            None => format!(
                "registry {host} denies anonymous access to {image}{text}: it does not exist or needs credentials: name a \
                 Secret of type kubernetes.io/dockerconfigjson in imagePullSecrets, or a file in husk.registryCredentials of \
                 the agent (--creds-file of `husk image pull`)"
            ),
        };
        Failure::new(PullErrorKind::Denied, message)
    }

    /// Returns the failure for a server that violates the protocol.
    pub(super) fn invalid(&self, url: &Url, detail: &str) -> Failure {
        Failure::new(PullErrorKind::Refused, format!("{}: {} {detail}", self.image, self.transport.server(url)))
    }
}

/// Returns the challenge to answer. Bearer is preferred to Basic.
fn challenge(headers: &HeaderMap) -> Option<Challenge> {
    let values = headers.get_all(WWW_AUTHENTICATE).iter().filter_map(|value| value.to_str().ok());
    let mut basic = None;
    for challenge in values.flat_map(|value| ChallengeParser::new(value).map_while(Result::ok)) {
        let parameter = |name: &str| {
            let found = challenge.params.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
            found.map(|(_, value)| value.to_unescaped())
        };
        match (&*challenge.scheme.to_ascii_lowercase(), parameter("realm")) {
            ("bearer", Some(realm)) => {
                return Some(Challenge::Bearer { realm, service: parameter("service"), scope: parameter("scope") });
            }
            ("basic", _) => basic = Some(Challenge::Basic),
            _ => {}
        }
    }
    basic
}

fn basic_authorization(login: &Login) -> Option<HeaderValue> {
    secret(&format!("Basic {}", STANDARD.encode(format!("{}:{}", login.username, login.password))))
}

/// Resolves a URL from a header, which may be relative.
fn http_url(base: &Url, text: Option<&str>) -> Option<Url> {
    base.join(text?).ok().filter(|url| matches!(url.scheme(), "http" | "https"))
}

fn origin(url: &Url) -> String {
    url.origin().ascii_serialization()
}
