//! Converts between a [`Record`] and version 1 of its stored form.
//!
//! That form has flags in place of enums, and the further good versions in `good.earlier`. Husk 0.4.0 and 0.5.0 read and
//! change the flags after a rollback, so only those are stored. Each field that they do not know is inside an object which
//! they replace as a whole, or names the version to which it applies.

use serde_json::{Map, Value, json};

use super::record::{Duty, Record, Retry, Standing, Task};
use crate::view;

/// The flags of `good`. The first one that is true applies.
const STANDINGS: [(&str, Standing); 2] = [("broken", Standing::Broken), ("proven", Standing::Proven)];
/// The flags of `failed`. Earlier releases set `waiting` if both versions had failed, which a new trial decides.
const RETRIES: [(&str, Retry); 4] =
    [("retry", Retry::Now), ("waiting", Retry::Now), ("unprepared", Retry::WithImages), ("repeat", Retry::Later)];

impl Record {
    /// Reads a stored record.
    ///
    /// # Errors
    /// Fails if a field has a value that no release writes.
    pub fn decode(mut stored: Value) -> Result<Self, serde_json::Error> {
        let good = take(&mut stored, "good");
        remove_nulls(&mut stored);
        if let Some(candidate) = stored.get_mut("candidate") {
            remove_nulls(candidate);
        }

        let mut all = Vec::new();
        let mut started = Value::Null;
        if let mut good @ Value::Object(_) = good {
            let earlier = take(&mut good, "earlier");
            started = take(&mut good, "started");
            all.push(good);
            all.extend(earlier.as_array().into_iter().flatten().cloned());
        }
        let standings = Vec::from_iter(all.iter_mut().map(|good| take_flags(good, &STANDINGS)));
        put(&mut stored, "good", all.into());

        let failed = stored.get_mut("failed");
        let legacy = failed.map(|failed| (take_flags(failed, &RETRIES), take(failed, "levels")));

        let mut record: Self = serde_json::from_value(stored)?;
        for (good, standing) in record.good.iter_mut().zip(standings) {
            good.standing = standing;
        }
        if let (Some(failed), Some((retry, levels))) = (&mut record.failed, legacy) {
            let containers = levels.as_object().into_iter().flat_map(Map::keys);
            let duties = containers.flat_map(|name| [Task::Ready, Task::Work].map(|task| duty(name, task)));
            failed.duties.extend(duties);
            failed.retry = retry;
        }

        // Earlier releases kept only the configuration from before the edits with which the pod had not started.
        if let ([good], true) = (&mut record.good[..], started.is_object()) {
            let mut earlier = good.clone();
            earlier.kept = serde_json::from_value(started)?;

            let containers = view::Pod::new(&good.pod).spec().all_containers();
            good.doubts = containers.map(|container| duty(container.name(), Task::Run)).collect();
            record.good.push(earlier);
        }
        Ok(record)
    }

    /// Returns the stored form of the record with this name.
    pub fn encode(&self, namespace: &str, name: &str) -> Value {
        let mut stored = serde_json::to_value(self).unwrap_or_default();
        put(&mut stored, "metadata", json!({"namespace": namespace, "name": name, "uid": name}));

        let mut all = take(&mut stored, "good").as_array_mut().map(std::mem::take).unwrap_or_default();
        for (entry, good) in all.iter_mut().zip(&self.good) {
            take(entry, "standing");
            put_flag(entry, &STANDINGS, good.standing);
        }
        if !all.is_empty() {
            let mut good = all.remove(0);
            put(&mut good, "earlier", all.into());
            put(&mut stored, "good", good);
        }

        if let (Some(entry), Some(failed)) = (stored.get_mut("failed"), &self.failed) {
            take(entry, "retry");
            put_flag(entry, &RETRIES, failed.retry);
        }
        remove_nulls(&mut stored);
        stored
    }
}

fn duty(container: &str, task: Task) -> Duty {
    Duty { container: container.into(), task }
}

fn take(object: &mut Value, field: &str) -> Value {
    object.as_object_mut().and_then(|object| object.remove(field)).unwrap_or_default()
}

fn put(object: &mut Value, field: &str, value: Value) {
    if let Some(object) = object.as_object_mut() {
        object.insert(field.into(), value);
    }
}

/// Earlier releases have written null for absent fields.
fn remove_nulls(object: &mut Value) {
    if let Some(object) = object.as_object_mut() {
        object.retain(|_, value| !value.is_null());
    }
}

fn take_flags<T: Copy + Default>(object: &mut Value, flags: &[(&str, T)]) -> T {
    remove_nulls(object);

    let set = Vec::from_iter(flags.iter().filter(|(flag, _)| take(object, flag) == true));
    set.first().map(|(_, state)| *state).unwrap_or_default()
}

fn put_flag<T: Copy + PartialEq>(object: &mut Value, flags: &[(&str, T)], state: T) {
    if let Some((flag, _)) = flags.iter().find(|(_, known)| *known == state) {
        put(object, flag, true.into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(good: &Value, failed: &Value) -> Value {
        let mut record = json!({
            "good": {"version": "1", "pod": {"spec": {"containers": [{"name": "app"}]}}, "kept": {"objects": {"secrets/s": "b"}}},
            "failed": {"version": "2", "uids": ["u"], "restoredUid": "r", "logs": null, "retries": null, "turns": 1},
            "candidate": {"version": "3", "kept": null, "starts": 2, "before": {"app": 4_294_967_296_u64}},
            "previous": null,
        });
        crate::json::merge_patch(&mut record, &json!({"good": good, "failed": failed}));
        record
    }

    #[test]
    fn flags_of_earlier_releases_become_states_and_return() {
        for (good, failed, standing, retry) in [
            (json!({}), json!({}), Standing::Unproven, Retry::WithEdit),
            (json!({"proven": true}), json!({"repeat": true, "waiting": false}), Standing::Proven, Retry::Later),
            (json!({"broken": true}), json!({"repeat": true, "waiting": true}), Standing::Broken, Retry::Now),
            (json!({}), json!({"unprepared": true}), Standing::Unproven, Retry::WithImages),
            (json!({}), json!({"unprepared": true, "retry": true}), Standing::Unproven, Retry::Now),
        ] {
            let record = Record::decode(stored(&good, &failed)).unwrap();
            assert_eq!((record.good[0].standing, record.failed.as_ref().unwrap().retry), (standing, retry));

            let written = record.encode("plant", "local.Pod.app");
            assert_eq!(written["failed"]["retry"] == true, retry == Retry::Now);
            assert_eq!(written["good"]["proven"] == true, standing == Standing::Proven);
            assert_eq!(Record::decode(written).unwrap(), record);
        }
    }

    #[test]
    fn edit_without_a_start_keeps_its_predecessor() {
        let started = json!({"proven": true, "started": {"objects": {"secrets/s": "a"}}});
        let record = Record::decode(stored(&started, &json!({"levels": {"app": 1}}))).unwrap();

        let secrets = Vec::from_iter(record.good.iter().map(|good| good.kept.objects["secrets/s"].as_str()));
        assert_eq!(secrets, ["b", "a"]);
        assert_eq!(record.good[0].doubts, [duty("app", Task::Run)]);
        assert_eq!(Record::decode(record.encode("plant", "local.Pod.app")).unwrap(), record);
    }

    #[test]
    fn unknown_state_is_an_error() {
        assert!(Record::decode(stored(&json!({"doubts": [{"container": "app", "task": "Fly"}]}), &json!({}))).is_err());
    }
}
