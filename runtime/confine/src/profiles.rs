//! The privileges of the agent, the puller and the compiler.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::{env, fmt, io};

use crate::capabilities::{self, Capability};
use crate::files::Files;
use crate::{mounts, system_calls};

/// The directories with shared libraries and the dynamic linker.
const LIBRARIES: [&str; 4] = ["/lib", "/lib64", "/usr/lib", "/usr/lib64"];

/// The capabilities for the files and the ports of pods.
const FOR_PODS: [Capability; 7] = [
    Capability::Chown,
    Capability::DacOverride,
    Capability::Fowner,
    Capability::Fsetid,
    Capability::NetBindService,
    Capability::Setgid,
    Capability::Setuid,
];

/// The directory that init creates on a board.
const BOARD_DIR: &str = "/run/husk-board";

/// The places that an agent writes to whatever its configuration is: peripherals, its own processes, and temporary files.
const ALWAYS_WRITABLE: [&str; 5] = ["/dev", "/proc", BOARD_DIR, "/sys/devices", "/tmp"];

/// The files for name lookups and TLS.
const FOR_NETWORK: [&str; 14] = [
    "/dev/urandom",
    "/etc/ca-certificates",
    "/etc/gai.conf",
    "/etc/host.conf",
    "/etc/hosts",
    "/etc/ld.so.cache",
    "/etc/nsswitch.conf",
    "/etc/pki",
    "/etc/resolv.conf",
    "/etc/ssl/cert.pem",
    "/etc/ssl/certs",
    "/usr/local/share/ca-certificates",
    "/usr/share/ca-certificates",
    "/usr/share/pki",
];

static IS_CONFINED: AtomicBool = AtomicBool::new(false);

/// The files that the agent may change.
#[derive(Debug)]
pub enum Writable {
    /// All files, because a `hostPath` volume may be anywhere.
    Everything,
    /// Those in these directories.
    Only(Vec<PathBuf>),
}

/// A restriction that this machine cannot apply. The others still do.
#[derive(Debug)]
pub struct Omission {
    mechanism: &'static str,
    cause: io::Error,
}

impl fmt::Display for Omission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "running without {}: {}", self.mechanism, self.cause)
    }
}

/// Returns whether this process has called [`confine_agent`].
pub fn is_confined() -> bool {
    IS_CONFINED.load(Ordering::Relaxed)
}

/// Returns whether this machine is a board, on which no program but Husk runs.
pub fn is_board() -> bool {
    Path::new(BOARD_DIR).exists()
}

/// Confines the agent. It can start only `programs`, and keeps `extra` besides the capabilities that pods need.
pub fn confine_agent(writable: Writable, programs: &[PathBuf], extra: &[Capability]) -> Vec<Omission> {
    IS_CONFINED.store(true, Ordering::Relaxed);
    let (hidden, writable) = match writable {
        Writable::Everything => (Ok(()), paths(&["/"])),
        Writable::Only(own) => {
            // SAFETY: this call has no arguments and cannot fail.
            let is_root = unsafe { libc::geteuid() } == 0;
            // Another user has no access to what would be hidden.
            let hidden = if is_root { mounts::hide_system(&own) } else { Ok(()) };
            (hidden, [own, paths(&ALWAYS_WRITABLE), vec![env::temp_dir()]].concat())
        }
    };

    let files = Files { readable: paths(&["/"]), writable, executable: [programs, &paths(&LIBRARIES)].concat() };
    let results = [
        ("a mount namespace", hidden),
        ("a limit on capabilities", capabilities::keep_only(&[&FOR_PODS, extra].concat())),
        ("Landlock", files.enforce()),
        ("seccomp", system_calls::agent()),
    ];
    results.into_iter().filter_map(|(mechanism, result)| Some(Omission { mechanism, cause: result.err()? })).collect()
}

/// Confines a puller to the network and the image store. It can also read `keys`.
///
/// The agent has reported any mechanism that is missing.
pub fn confine_puller(store: &Path, keys: &[PathBuf]) {
    let roots = ["SSL_CERT_FILE", "SSL_CERT_DIR"].into_iter().filter_map(env::var_os);
    let roots = roots.flat_map(|list| env::split_paths(&list).collect::<Vec<_>>());
    let readable = [paths(&FOR_NETWORK), paths(&LIBRARIES), keys.to_vec(), roots.collect()].concat();

    // An image may contain directories that not even their owner can write to.
    let _ = capabilities::keep_only(&[Capability::DacOverride, Capability::DacReadSearch]);
    let _ = Files { readable, writable: vec![store.into()], ..Files::default() }.enforce();
    let _ = system_calls::puller();
}

/// Confines a compiler to its memory and its standard streams, as far as the kernel allows.
pub fn confine_compiler() {
    let _ = capabilities::keep_only(&[]);
    let _ = Files { readable: paths(&["/proc/cpuinfo"]), ..Files::default() }.enforce();
    let _ = system_calls::compiler();
}

fn paths(names: &[&str]) -> Vec<PathBuf> {
    names.iter().map(PathBuf::from).collect()
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;
    use std::os::unix::net::UnixDatagram;
    use std::process::Command;
    use std::{fs, thread};

    use husk_prerequisites::Prerequisite;

    use super::*;

    const LANDLOCK: Prerequisite =
        Prerequisite { name: "Landlock", remedy: "boot Linux 5.19 or newer with `landlock` in the parameter `lsm`" };

    /// Runs `test` on a thread of its own, because no restriction can be lifted. Its directory has `own` and `other/file`.
    fn in_thread(test: impl FnOnce(&Path) + Send) {
        let has_landlock = thread::spawn(|| Files::default().enforce().is_ok()).join().expect("no panic");
        if !LANDLOCK.check(has_landlock) {
            return;
        }

        // The temporary directory itself stays writable for an agent.
        let dir = tempfile::tempdir_in("/var/tmp").expect("a directory");
        ["own", "other"].iter().for_each(|name| fs::create_dir(dir.path().join(name)).expect("created"));
        fs::write(dir.path().join("other/file"), "secret").expect("written");
        thread::scope(|scope| drop(scope.spawn(|| test(dir.path()))));
    }

    #[test]
    fn agent_writes_only_its_own_files_and_starts_no_other_program() {
        in_thread(|dir| {
            confine_agent(Writable::Only(vec![dir.join("own")]), &[], &[]);
            fs::create_dir(dir.join("own/sub")).expect("created");
            fs::write(dir.join("own/sub/file"), "")
                .and_then(|()| fs::rename(dir.join("own/sub/file"), dir.join("own/file")))
                .expect("moved");
            assert!(fs::read(dir.join("other/file")).is_ok() && fs::write(dir.join("other/file"), "").is_err());
            assert!(Command::new("/bin/sh").args(["-c", "true"]).status().is_err());

            // SAFETY: neither call takes a pointer.
            let results =
                unsafe { [libc::unshare(libc::CLONE_NEWUSER), libc::socket(libc::AF_PACKET, libc::SOCK_RAW, 0)] };
            assert_eq!(results, [-1; 2]);
            assert_eq!(io::Error::last_os_error().raw_os_error(), Some(libc::EAFNOSUPPORT));
        });
    }

    #[test]
    fn puller_has_only_the_store_and_the_network() {
        in_thread(|dir| {
            confine_puller(&dir.join("own"), &[]);
            assert!(fs::write(dir.join("own/blob"), "").is_ok() && fs::read(dir.join("other/file")).is_err());
            assert!(UdpSocket::bind("127.0.0.1:0").is_ok() && UnixDatagram::unbound().is_err());
        });
    }

    #[test]
    fn compiler_has_only_its_memory() {
        in_thread(|dir| {
            confine_compiler();
            assert!(fs::read(dir.join("other/file")).is_err() && fs::write(dir.join("own/file"), "").is_err());
            assert!(UdpSocket::bind("127.0.0.1:0").is_err() && thread::Builder::new().spawn(|| ()).is_err());
            assert_eq!(vec![1_u8; 64 << 20].last(), Some(&1));
        });
    }
}
