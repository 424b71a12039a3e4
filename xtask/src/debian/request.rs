//! The sets of Debian packages that a board image needs, and their newest versions.

use anyhow::Result;

use super::lock::Package;
use super::store::Store;

/// Architectures of the workstations for which the kernel's build tools are locked.
const HOSTS: &[&str] = &["amd64", "arm64"];

/// A set of packages whose versions must match each other. It is one section of the lock file.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) suite: String,
    pub(crate) architecture: String,
    pub(crate) content: Content,
}

/// The packages of a [`Request`].
#[derive(Clone, Debug)]
pub(crate) enum Content {
    /// One package, without its dependencies.
    Package(String),
    /// Packages with the shared libraries that they depend on.
    Programs(Vec<String>),
    /// The kernel of a metapackage, followed by its headers and their build tools.
    Kernel(String),
}

impl Request {
    pub(crate) fn package(suite: &str, architecture: &str, name: &str) -> Self {
        Self { suite: suite.into(), architecture: architecture.into(), content: Content::Package(name.into()) }
    }

    /// Returns the name of the section in the lock file.
    pub(super) fn key(&self) -> String {
        let names = match &self.content {
            Content::Package(name) | Content::Kernel(name) => name.clone(),
            Content::Programs(names) => names.join(" "),
        };
        format!("{} {} {names}", self.suite, self.architecture)
    }

    /// Returns the newest packages in the archive.
    pub(super) fn resolve(&self, store: &mut Store) -> Result<Vec<Package>> {
        let apt = store.apt(&self.suite, &self.architecture)?;
        match &self.content {
            Content::Package(name) => Ok(vec![apt.newest(name)?]),
            Content::Programs(programs) => {
                let mut names = apt.with_dependencies(programs)?;
                names.retain(|name| programs.contains(name) || is_library(name));
                names.sort();
                names.iter().map(|name| apt.newest(name)).collect()
            }
            Content::Kernel(metapackage) => {
                let image = apt.dependency(metapackage, "linux-image-")?;
                let headers = image.replace("linux-image-", "linux-headers-");
                let common = apt.dependency(&headers, "linux-headers-")?;
                let tools = apt.dependency(&headers, "linux-kbuild-")?;
                let mut packages = vec![apt.newest(&image)?, apt.newest(&headers)?, apt.newest(&common)?];

                // The build tools run on the workstation, with the C library of their own suite.
                for host in HOSTS {
                    let apt = store.apt(&self.suite, host)?;
                    packages.extend([apt.newest(&tools)?, apt.newest("libc6")?]);
                }
                Ok(packages)
            }
        }
    }
}

/// Returns whether a package contains a shared library, or the licence of one (`gcc-12-base`).
fn is_library(name: &str) -> bool {
    name.starts_with("lib") || name == "zlib1g" || (name.starts_with("gcc-") && name.ends_with("-base"))
}
