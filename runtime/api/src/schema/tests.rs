//! Tests that the generated schema is current: it must match its generator and the types of k8s-openapi.

use std::path::Path;

use k8s_openapi::api::{apps, autoscaling, batch, coordination, core, discovery, networking, policy, rbac, storage};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::support::EXCEPTIONS;
use super::{Container, Item, Struct, Usage};
use crate::typed::{DecodeError, from_json_and_unknown, normalize};

type RoundTrip = fn(&Value) -> Result<(Value, Vec<String>), DecodeError>;

#[test]
fn schema_matches_its_generator() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("schema");
    let mut inputs = Vec::from_iter(directory.read_dir().expect("a directory").map(|it| it.expect("an entry").path()));
    inputs.retain(|path| path.extension().is_some_and(|it| it == "py" || it == "txt") && !path.ends_with("schema.txt"));
    inputs.sort();

    let bytes: Vec<u8> = inputs.iter().flat_map(|path| std::fs::read(path).expect("a file")).collect();
    let digest = husk_text::text::hex(&Sha256::digest(bytes));
    assert!(include_str!("../../schema/schema.txt").contains(&digest), "run generate.py; see schema/README.md");
}

#[test]
fn exceptions_name_existing_fields_once() {
    for (index, (object, exceptions)) in EXCEPTIONS.iter().enumerate() {
        assert!(EXCEPTIONS[..index].iter().all(|(other, _)| other != object), "{}", object.name());

        let names: Vec<&str> = exceptions.iter().flat_map(|exception| exception.fields).copied().collect();
        for (index, name) in names.iter().enumerate() {
            assert!(object.served_field(name).is_some() && !names[..index].contains(name), "{}.{name}", object.name());
        }
    }
}

fn kind<T: k8s_openapi::Resource + DeserializeOwned + Serialize>() -> (Struct, RoundTrip) {
    let round_trip: RoundTrip = |json| {
        let (object, unknown) = from_json_and_unknown::<T>(json)?;
        Ok((serde_json::to_value(object).expect("JSON"), unknown))
    };
    (Struct::from_kind(T::API_VERSION, T::KIND).expect(T::KIND), round_trip)
}

/// Passes valid and invalid values of a type to `check`. Each field of each struct is set once to each of them.
fn samples(container: Container, item: Item, visited: &mut Vec<Struct>, check: &dyn Fn(Value)) {
    let values = json!([null, true, 1, 1_u64 << 40, 0.5, " 1 ", "aGl=", "2026-01-01T01:00:00.5+01:00", [], {"x": 1}]);
    values.as_array().into_iter().flatten().cloned().for_each(check);

    match (container, item) {
        (Container::None, Item::Struct(object)) if !visited.contains(&object) => {
            visited.push(object);
            for field in object.fields() {
                let container = if field.usage == Usage::Removed { Container::None } else { field.rule().container };
                samples(container, field.item, visited, &|value| check(json!({field.name(): value})));
            }
        }
        (Container::None, _) => {}
        (Container::Map | Container::AtomicMap, _) => {
            samples(Container::None, item, visited, &|value| check(json!({"key": value})));
        }
        _ => samples(Container::None, item, visited, &|value| check(json!([value]))),
    }
}

#[test]
fn schema_decodes_like_typed_objects() {
    let kinds = [
        kind::<core::v1::Pod>(),
        kind::<core::v1::Binding>(),
        kind::<core::v1::ConfigMap>(),
        kind::<core::v1::Endpoints>(),
        kind::<core::v1::Event>(),
        kind::<core::v1::LimitRange>(),
        kind::<core::v1::Namespace>(),
        kind::<core::v1::Node>(),
        kind::<core::v1::PersistentVolumeClaim>(),
        kind::<core::v1::ResourceQuota>(),
        kind::<core::v1::Secret>(),
        kind::<core::v1::Service>(),
        kind::<core::v1::ServiceAccount>(),
        kind::<apps::v1::DaemonSet>(),
        kind::<apps::v1::Deployment>(),
        kind::<apps::v1::ReplicaSet>(),
        kind::<apps::v1::StatefulSet>(),
        kind::<autoscaling::v1::HorizontalPodAutoscaler>(),
        kind::<autoscaling::v1::Scale>(),
        kind::<autoscaling::v2::HorizontalPodAutoscaler>(),
        kind::<batch::v1::Job>(),
        kind::<coordination::v1::Lease>(),
        kind::<discovery::v1::EndpointSlice>(),
        kind::<networking::v1::Ingress>(),
        kind::<networking::v1::IngressClass>(),
        kind::<networking::v1::NetworkPolicy>(),
        kind::<policy::v1::PodDisruptionBudget>(),
        kind::<rbac::v1::ClusterRole>(),
        kind::<rbac::v1::ClusterRoleBinding>(),
        kind::<rbac::v1::Role>(),
        kind::<rbac::v1::RoleBinding>(),
        kind::<storage::v1::StorageClass>(),
    ];

    let mut visited = Vec::new();
    for (object, round_trip) in kinds {
        let check = |json| assert_eq!(normalize(object, &json), round_trip(&json), "{} {json}", object.name());
        samples(Container::None, Item::Struct(object), &mut visited, &check);
    }
    assert!(visited.len() > 250, "only {} types were visited", visited.len());
}
