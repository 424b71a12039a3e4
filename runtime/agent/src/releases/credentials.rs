//! Keeps a return from withdrawing a password that the other side may have retired.

use std::sync::Arc;

use husk_release::Record;

use super::data;
use super::edition::Edition;
use super::item::{Body, Item};

/// Copies into `previous` each value of a Secret with which all its containers have worked in `current`. `users` are
/// the items of other sources.
pub(super) fn keep(previous: &mut Edition, current: &Edition, users: &[Arc<Item>], record: &Record) {
    let services = current.items.iter().chain(users).filter(|it| it.template.as_ref().is_some_and(|it| it.is_service));
    let has_worked = |secret: &Item, key: &str| {
        let uses = services.clone().flat_map(|user| user.uses().iter().map(move |it| (user, it)));
        let mut uses = uses
            .filter(|(user, it)| it.object(user) == secret.key && it.key.as_deref().is_none_or(|it| it == key))
            .peekable();
        uses.peek().is_some() && uses.all(|(user, it)| record.has_worked(&user.subject, &it.container))
    };

    let mut updated = previous.clone();
    for old in updated.items.iter_mut().filter(|item| item.kind == "Secret") {
        let Some(new) = current.items.iter().find(|new| new.key == old.key && new.id != old.id) else { continue };
        let Body::Object(object) = &old.body else { continue };

        let mut json = old.body.to_value();
        let new_json = new.body.to_value();
        for key in old.values.keys().filter(|key| new.values.contains_key(*key) && has_worked(new, key)) {
            json["data"][key] = new_json["data"][key].clone();
        }

        let object = object.with_json(&json);
        let values = data::values(husk_api::view::Json::new(&json));
        *old = Arc::new(Item {
            id: object.digest.clone(),
            body: Body::Object(Arc::new(object)),
            values,
            ..Item::clone(old)
        });
    }

    // If the values are all that differs, a return can only be about them.
    if !updated.has_same_items(current) {
        *previous = updated;
    }
}
