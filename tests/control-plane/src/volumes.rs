//! Gives each agent on one machine its own `/data/volumes`, as separate machines have.

use std::path::Path;
use std::process::Command;

use rustix::process::{getegid, geteuid};

/// Builds a new root from the machine's directories, because only root could create the mount point in the real one.
const SCRIPT: &str = r#"
root=$0/root
mkdir -p "$root" "$0/volumes"
mount -t tmpfs -o mode=755 --make-unbindable root "$root"
mkdir -p "$root/data/volumes" "$root/.old"
mount --bind "$0/volumes" "$root/data/volumes"

for entry in /* /data/*; do
    if [ -e "$root$entry" ]; then continue
    elif [ -L "$entry" ]; then cp -P "$entry" "$root$entry"
    elif [ -d "$entry" ]; then mkdir "$root$entry"; mount --rbind "$entry" "$root$entry"
    fi
done

PATH=$PATH:/usr/sbin:/sbin pivot_root "$root" "$root/.old"
cd "$PWD"
umount -l /.old
exec "$@"
"#;

/// Returns a command that runs `program` in a mount namespace, in which `/data/volumes` is `volumes` in `dir`.
pub fn with_own_volumes(program: &Command, dir: &Path) -> Command {
    let mut command = Command::new("unshare");
    let is_root = geteuid().is_root();
    command.args((!is_root).then_some("--map-root-user")).args(["--mount", "sh", "-ec", SCRIPT]).arg(dir);
    if !is_root {
        command.arg("unshare").arg(format!("--map-user={}", geteuid().as_raw()));
        command.arg(format!("--map-group={}", getegid().as_raw()));
    }

    command.arg(program.get_program()).args(program.get_args());
    for (name, value) in program.get_envs() {
        match value {
            Some(value) => command.env(name, value),
            None => command.env_remove(name),
        };
    }
    command
}
