//! Waits for an object to reach some state.

use std::time::Duration;

use serde_json::Value;

use super::connection::{Agent, ApiRequest};
use super::failure::Failure;
use super::output::text;
use super::query::Query;
use super::resources::items;
use super::stream::{Watch, WatchEventType};
use super::target::Target;

/// Delay before a watch that has ended is restarted.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Calls `check` with the current object and after every change, until it returns a value. `check` receives `None`
/// while the object does not exist.
pub(crate) async fn until<T>(
    agent: &Agent,
    target: &Target,
    namespace: Option<&str>,
    mut check: impl FnMut(Option<&Value>) -> Result<Option<T>, Failure>,
) -> Result<T, Failure> {
    let name = target.name.as_deref().unwrap_or_default();
    let path = target.resource.collection(namespace);
    let name_query = || Query::default().with("fieldSelector", format!("metadata.name={name}"));
    loop {
        let list = agent.json(ApiRequest::get(&path).query(name_query())).await?;
        if let Some(result) = check(items(&list["items"]).first())? {
            return Ok(result);
        }
        let since = text(&list["metadata"]["resourceVersion"]).to_owned();
        let query = name_query().with("resourceVersion", since).with("allowWatchBookmarks", true);
        let mut watch = Watch::start(agent, ApiRequest::get(&path).query(query)).await?;
        loop {
            let event = match watch.next().await {
                Ok(event) => event,
                // The resource version has expired: list again.
                Err(Failure::Server(status)) if status.code == 410 => None,
                Err(error) => return Err(error),
            };
            let Some((event_type, object)) = event else { break };
            let current = match event_type {
                WatchEventType::Bookmark => continue,
                WatchEventType::Deleted => None,
                WatchEventType::Added | WatchEventType::Modified => Some(&object),
            };
            if let Some(result) = check(current)? {
                return Ok(result);
            }
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Waits until an object is deleted or replaced by another of the same name.
pub(crate) async fn until_gone(
    agent: &Agent,
    target: &Target,
    namespace: Option<&str>,
    uid: &Value,
) -> Result<(), Failure> {
    let check =
        |object: Option<&Value>| Ok(object.is_none_or(|object| object["metadata"]["uid"] != *uid).then_some(()));
    until(agent, target, namespace, check).await
}
