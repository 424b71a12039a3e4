//! The default locations of the agent's data and socket. Clients use the same defaults.

use std::ffi::OsString;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{env, fs};

use husk_util::parent_dir;

/// The directory of the system service's configuration.
const CONFIG_DIR: &str = "/etc/husk";

/// Returns the default path of the API's Unix socket: `/run/husk/husk.sock` for root and `$XDG_RUNTIME_DIR/husk.sock`
/// for other users. Without a runtime directory, the socket is in the data directory.
pub fn default_socket() -> PathBuf {
    ProcessEnv::current().socket()
}

/// Returns the default data directory: `/var/lib/husk` for root. For other users it is `$XDG_STATE_HOME/husk`, else
/// `$XDG_DATA_HOME/husk`, else `~/.local/state/husk`.
pub fn default_data_dir() -> PathBuf {
    ProcessEnv::current().data_dir()
}

/// The user and the environment variables of a process.
struct ProcessEnv<F> {
    is_root: bool,
    /// Looks up an environment variable. Tests replace it.
    variable: F,
}

impl ProcessEnv<fn(&str) -> Option<OsString>> {
    fn current() -> Self {
        Self { is_root: rustix::process::geteuid().is_root(), variable: |name| env::var_os(name) }
    }
}

impl<F: Fn(&str) -> Option<OsString>> ProcessEnv<F> {
    fn socket(&self) -> PathBuf {
        if self.is_root {
            return "/run/husk/husk.sock".into();
        }
        self.dir("XDG_RUNTIME_DIR").unwrap_or_else(|| self.data_dir()).join("husk.sock")
    }

    fn data_dir(&self) -> PathBuf {
        // A user without a home directory also gets this path. If it is not writable, the error names it.
        let system = || PathBuf::from("/var/lib/husk");
        if self.is_root {
            return system();
        }
        let user_dir = self.dir("XDG_STATE_HOME").or_else(|| self.dir("XDG_DATA_HOME"));
        let user_dir = user_dir.or_else(|| self.dir("HOME").map(|home| home.join(".local/state")));
        user_dir.map_or_else(system, |dir| dir.join("husk"))
    }

    /// Returns the directory that a variable names. As the XDG specification requires, a relative path is ignored.
    fn dir(&self, variable: &str) -> Option<PathBuf> {
        (self.variable)(variable).map(PathBuf::from).filter(|path| path.is_absolute())
    }
}

/// Returns whether the agent may add spares to a directory that users fill. Any other one may be a source tree.
pub(crate) fn is_reserved_for_node(dir: &Path, data_dir: &Path) -> bool {
    let partition = parent_dir(data_dir);
    let device = |path: &Path| fs::metadata(path).ok().map(|dir| dir.dev());

    dir.starts_with(data_dir)
        || dir.starts_with(CONFIG_DIR)
        || (dir.parent() == Some(partition) && device(partition) != device(&partition.join("..")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_paths_depend_on_user_and_environment() {
        let all = "XDG_RUNTIME_DIR=/run/user/7 XDG_STATE_HOME=/s XDG_DATA_HOME=/d HOME=/home/me";
        for (is_root, variables, socket, data_dir) in [
            (true, all, "/run/husk/husk.sock", "/var/lib/husk"),
            (true, "", "/run/husk/husk.sock", "/var/lib/husk"),
            (false, all, "/run/user/7/husk.sock", "/s/husk"),
            (false, "XDG_DATA_HOME=/d HOME=/home/me", "/d/husk/husk.sock", "/d/husk"),
            (false, "HOME=/home/me", "/home/me/.local/state/husk/husk.sock", "/home/me/.local/state/husk"),
            (
                false,
                "XDG_RUNTIME_DIR=here XDG_STATE_HOME= HOME=/h",
                "/h/.local/state/husk/husk.sock",
                "/h/.local/state/husk",
            ),
            (false, "", "/var/lib/husk/husk.sock", "/var/lib/husk"),
        ] {
            let variable = |name: &str| {
                let found = variables.split(' ').filter_map(|pair| pair.split_once('=')).find(|(key, _)| *key == name);
                found.map(|(_, value)| OsString::from(value))
            };
            let process_env = ProcessEnv { is_root, variable };
            assert_eq!(process_env.socket(), PathBuf::from(socket), "{variables:?}");
            assert_eq!(process_env.data_dir(), PathBuf::from(data_dir), "{variables:?}");
        }
    }
}
