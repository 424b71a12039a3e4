//! The objects and files of a node from which a container's environment is resolved.

use std::sync::Arc;

use husk_api::EnvSources;
use husk_core::spec::ResourceList;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret, Service};

use crate::pod::sandbox::NodeDeps;
use crate::references::stored_name;
use crate::volumes::Volumes;

/// The sources from which a container's environment is resolved.
pub(crate) struct Sources<'a> {
    /// The container's pod.
    pub(crate) pod: &'a Pod,
    /// Node-wide dependencies, which provide the ConfigMaps, Secrets and Services.
    pub(crate) deps: &'a NodeDeps,
    /// The pod's volumes, once they are set up.
    pub(crate) volumes: Option<&'a Volumes>,
    allocatable: Arc<ResourceList>,
}

impl<'a> Sources<'a> {
    pub(crate) fn new(pod: &'a Pod, deps: &'a NodeDeps, volumes: Option<&'a Volumes>) -> Self {
        Self { pod, deps, volumes, allocatable: deps.machine.allocatable() }
    }

    fn stored_name(&self, resource: &str, name: &str) -> String {
        stored_name(self.pod, self.deps.references_for(self.pod), resource, name)
    }

    fn namespace(&self) -> &str {
        self.pod.metadata.namespace.as_deref().unwrap_or_default()
    }
}

impl EnvSources for Sources<'_> {
    fn config_map(&self, name: &str) -> Option<Arc<ConfigMap>> {
        self.deps.references_for(self.pod).config_map(self.namespace(), &self.stored_name("configmaps", name))
    }

    fn secret(&self, name: &str) -> Option<Arc<Secret>> {
        self.deps.references_for(self.pod).secret(self.namespace(), &self.stored_name("secrets", name))
    }

    fn read_error(&self, resource: &str, name: &str) -> Option<String> {
        self.deps.references_for(self.pod).read_error(resource, self.namespace(), &self.stored_name(resource, name))
    }

    fn file(&self, volume: &str, path: &str) -> Option<String> {
        self.volumes?.text(volume, path)
    }

    fn services(&self) -> Arc<[Service]> {
        self.deps.references_for(self.pod).services()
    }

    fn allocatable(&self) -> &ResourceList {
        &self.allocatable
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::{
        Container, EnvVar, EnvVarSource, ObjectFieldSelector, PodStatus, ResourceFieldSelector, SecretKeySelector,
    };

    use std::path::Path;

    use husk_core::eviction::EvictionConfig;
    use husk_engine::Metering;

    use super::*;
    use crate::host::machine::ThisMachine;
    use crate::memory_references::MemoryReferences;
    use crate::process::Process;
    use husk_images::{ImageTable, Images, ImagesConfig};

    fn process(pod: &Pod, container: &Container) -> Result<Process, String> {
        let deps = NodeDeps {
            backlog: Default::default(),
            prepared: Default::default(),
            references: Arc::new(MemoryReferences::default()),
            images: Images::new(
                ImageTable::new([]),
                ImagesConfig::default(),
                Path::new("/"),
                Metering::default(),
                Default::default(),
            ),
            machine: ThisMachine::new(Path::new("/"), ResourceList::new(), EvictionConfig::default()),
            devices: crate::host::peripherals::Peripherals::default(),
            users: crate::security::users::Users::new(Path::new("/nowhere"), crate::security::users::IDS_PER_POD),
            memory: crate::volumes::MemoryVolumes::none(),
            drives: Default::default(),
            claims: Default::default(),
            specs: Default::default(),
            exemptions: Arc::default(),
        };
        Process::new(pod, container, &Sources::new(pod, &deps, None)).map_err(|error| error.to_string())
    }

    fn variable(name: &str, value: &str) -> EnvVar {
        EnvVar { name: name.into(), value: Some(value.into()), value_from: None }
    }

    fn from(name: &str, source: EnvVarSource) -> EnvVar {
        EnvVar { name: name.into(), value: None, value_from: Some(source) }
    }

    #[test]
    fn variables_expand_in_command_and_args() {
        let container = Container {
            command: Some(vec!["sh".into(), "-c".into(), "echo $(GREETING) $$(GREETING) $(MISSING)".into()]),
            args: Some(vec!["$(NAME)".into()]),
            env: Some(vec![variable("NAME", "edge"), variable("GREETING", "hello $(NAME)")]),
            ..Container::default()
        };
        let process = process(&Pod::default(), &container).expect("valid");
        assert_eq!(process.command, ["sh", "-c", "echo hello edge $(GREETING) $(MISSING)"]);
        assert_eq!(process.args, ["edge"]);
    }

    #[test]
    fn env_resolves_field_and_resource_refs() {
        let status = PodStatus { pod_ip: Some("127.40.0.1".into()), ..PodStatus::default() };
        let pod = Pod { status: Some(status), ..Pod::default() };
        let field_ref = ObjectFieldSelector { field_path: "status.podIP".into(), api_version: None };
        let resource = ResourceFieldSelector { resource: "limits.memory".into(), ..ResourceFieldSelector::default() };
        let env = vec![
            from("IP", EnvVarSource { field_ref: Some(field_ref), ..EnvVarSource::default() }),
            from("MEMORY", EnvVarSource { resource_field_ref: Some(resource), ..EnvVarSource::default() }),
        ];
        let container = Container { env: Some(env), ..Container::default() };
        let process = process(&pod, &container).expect("valid");
        assert_eq!(process.env[0], ("IP".into(), "127.40.0.1".into()));
        assert!(process.env[1].1.parse::<u64>().expect("bytes") > 1 << 20);
    }

    #[test]
    fn error_names_the_missing_secret() {
        let key = SecretKeySelector { name: "token".into(), key: "value".into(), optional: None };
        let source = EnvVarSource { secret_key_ref: Some(key), ..EnvVarSource::default() };
        let container = Container { env: Some(vec![from("TOKEN", source)]), ..Container::default() };
        let error = process(&Pod::default(), &container).expect_err("no secret");
        assert!(error.contains("token"), "{error}");
    }
}
