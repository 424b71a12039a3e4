//! The toolbox reads and changes modes and owners within the container's security context.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};

use husk_engine::{ContainerConfig, ContainerOptions, FilePrivileges, IdMap, Log, Mount, Owner};
use husk_prerequisites::ROOT;
use tempfile::TempDir;

use crate::file_system::support::{ENGINE, config, layered, tree, words};

const DENIED: &str = "Operation not permitted";

/// Runs a script in the volume `/data`, which is also the read-only `/config`, and returns all its output.
async fn run(mut config: ContainerConfig, privileges: FilePrivileges, volume: &TempDir, script: &str) -> Vec<String> {
    config.mounts = vec![Mount::new(volume.path(), "/data", false), Mount::new(volume.path(), "/config", true)];
    config.command = words(&["sh", "-c", &format!("exec 2>&1; cd /data; {script}")]);
    let options = ContainerOptions { privileges, ..ContainerOptions::default() };

    let container = ENGINE.create_with(config, options, Log::default()).await.expect("created");
    container.start();
    container.wait().await;
    container.lines().iter().map(|line| line.text.to_string()).collect()
}

fn as_user(user: u32, groups: &[u32]) -> ContainerConfig {
    ContainerConfig { owner: Some(Owner { user, group: user, groups: groups.to_vec() }), ..config("toolbox") }
}

fn on_host(volume: &TempDir, name: &str) -> (u32, u32, u32) {
    let metadata = fs::symlink_metadata(volume.path().join(name)).expect("a file");
    (metadata.mode() & 0o7777, metadata.uid(), metadata.gid())
}

fn is_root() -> bool {
    ROOT.check(rustix::process::geteuid().is_root())
}

#[tokio::test]
async fn modes_and_owners_reach_the_host() {
    let script =
        "chmod -R u=rwX,g=rX,o= d; chown -R 1883:20 d; chown -h 7 link; ls -ln d/f | awk '{ print $1, $3, $4 }'
        stat -c '%a %u:%g' d d/f link; find . -user 1883 -perm 640; test -x d/f || echo plain
        (umask 077; echo > secret; mkdir private); (umask 0; touch open; mkdir shared); touch usual
        stat -c %a secret private open shared usual | xargs; chmod 600 /config/usual; chown 1 /config/usual";
    let expected = [
        "-rw-r----- 1883 20",
        "750 1883:20",
        "640 1883:20",
        "777 7:0",
        "./d/f",
        "plain",
        "600 700 666 777 644",
        "chmod: /config/usual: Read-only file system",
        "chown: /config/usual: Read-only file system",
    ];
    for toolbox in ["toolbox", "toolbox.p1"].into_iter().filter(|_| is_root()) {
        let volume = tree(&["d/f=", "link->/data/d/f"]);
        assert_eq!(run(config(toolbox), FilePrivileges::default(), &volume, script).await, expected, "{toolbox}");
        assert_eq!(on_host(&volume, "d/f"), (0o640, 1883, 20));
    }
}

#[tokio::test]
async fn set_id_bits_are_never_added() {
    let volume = tree(&["file=", "plain/", "shared/"]);
    fs::set_permissions(volume.path().join("shared"), fs::Permissions::from_mode(0o2755)).expect("changed");
    let script = "chmod -f 6755 file; chmod -f 3777 plain; chmod g+w shared; install -m 4755 file copy; chmod u+s file";

    let lines = run(config("toolbox"), FilePrivileges::default(), &volume, script).await;
    assert_eq!(lines, ["chmod: file: ignoring the set-ID bits, which a container cannot set"]);
    assert_eq!(
        ["file", "plain", "shared", "copy"].map(|name| on_host(&volume, name).0),
        [0o755, 0o1777, 0o2775, 0o755]
    );
}

#[tokio::test]
async fn symlink_does_not_reach_a_file_of_the_host() {
    let outside = tree(&["file="]);
    let before = on_host(&outside, "file");
    let volume = tree(&[&format!("link->{}/file", outside.path().display())]);

    let lines = run(config("toolbox"), FilePrivileges::default(), &volume, "chmod 777 link; chown 1 link").await;
    assert_eq!(lines, ["chmod: link: No such file or directory", "chown: link: No such file or directory"]);
    assert_eq!(on_host(&outside, "file"), before);
}

#[tokio::test]
async fn image_is_not_changed() {
    let (config, image) = layered("toolbox", &["bin/run=old"]);
    fs::set_permissions(image.path().join("bin/run"), fs::Permissions::from_mode(0o755)).expect("changed");
    let script = "echo >> /bin/run; stat -c %a /bin/run; chmod 700 /bin/run /bin; stat -c %a /bin/run /bin";

    assert_eq!(run(config, FilePrivileges::default(), &tree(&[]), script).await, ["755", "700", "700"]);
    assert_eq!(on_host(&image, "bin/run").0, 0o755);
}

#[tokio::test]
async fn other_users_files_need_capabilities() {
    if !is_root() {
        return;
    }

    let dropped = FilePrivileges { has_chown: false, has_fowner: false, ..FilePrivileges::default() };
    for (user, privileges) in [(1000, FilePrivileges::default()), (0, dropped)] {
        let volume = tree(&["own=", "other="]);
        chown(volume.path().join("own"), Some(user), Some(user)).expect("changed");
        chown(volume.path().join("other"), Some(5), Some(5)).expect("changed");

        let script = "chmod 640 own; chgrp 3000 own; chgrp 4000 own; chown 5 own; chmod 777 other; chgrp 3000 other";
        let lines = run(as_user(user, &[3000]), privileges, &volume, script).await;
        assert_eq!(
            lines,
            ["chgrp: own", "chown: own", "chmod: other", "chgrp: other"].map(|call| format!("{call}: {DENIED}"))
        );
        assert_eq!(on_host(&volume, "own"), (0o640, user, 3000));
    }
}

#[tokio::test]
async fn pod_with_own_ids_stays_in_its_range() {
    const FIRST: u32 = 3 << 16;
    if !is_root() {
        return;
    }

    let volume = tree(&["foreign="]);
    chown(volume.path(), Some(FIRST), Some(FIRST)).expect("changed");
    let privileges =
        FilePrivileges { ids: IdMap::Range { first: FIRST, last: FIRST + 65_535 }, ..FilePrivileges::default() };
    let script = "touch own; chmod 444 own; echo x > own; chown 1883:20 own; chmod 600 own; stat -c %u:%g own foreign
        chown 65536 own; chown 0 foreign; chmod 777 foreign";

    let lines = run(as_user(FIRST, &[]), privileges, &volume, script).await;
    let denied = ["chown", "chmod"].map(|command| format!("{command}: foreign: {DENIED}"));
    assert_eq!(lines, ["1883:20", "65534:65534", "chown: own: Invalid argument", &denied[0], &denied[1]]);
    assert_eq!(on_host(&volume, "own"), (0o600, FIRST + 1883, FIRST + 20));
}

#[tokio::test]
async fn pod_with_own_ids_can_remove_what_it_extracts() {
    const FIRST: u32 = 3 << 16;
    if !is_root() {
        return;
    }

    let volume = tree(&[]);
    chown(volume.path(), Some(FIRST), Some(FIRST)).expect("changed");
    let privileges =
        FilePrivileges { ids: IdMap::Range { first: FIRST, last: FIRST + 65_535 }, ..FilePrivileges::default() };
    let script = "mkdir a out; echo x > a/f; chown -R 1000:1000 a; tar cf a.tar a; cp -a a b; rm -r b
        cd out; tar xf ../a.tar && echo y >> a/f && rm -r a; tar --same-owner -xf ../a.tar; stat -c %u a a/f";

    assert_eq!(run(as_user(FIRST, &[]), privileges, &volume, script).await, ["1000", "1000"]);
}

#[tokio::test]
async fn node_without_owners_reports_that_chown_has_no_effect() {
    let privileges = FilePrivileges { ids: IdMap::AgentOnly { user: 7, group: 8 }, ..FilePrivileges::default() };
    let script = "touch a b; chown 7:8 a; chown 1883 a b && stat -c %u:%g a";

    let lines = run(config("toolbox"), privileges, &tree(&[]), script).await;
    assert_eq!(lines, ["chown: owners are unchanged: on this node, all pods use the agent's user", "7:8"]);
}

#[tokio::test]
async fn unknown_owner_does_not_fail_a_script_but_a_refused_change_does() {
    if !is_root() {
        return;
    }

    let volume = tree(&["file="]);
    let before = on_host(&volume, "file");
    let script = "exec 2>/dev/null; chown -R app:app .; echo $?; chown 1000 file; echo $?; chmod 600 file; echo $?";

    assert_eq!(run(as_user(1000, &[]), FilePrivileges::default(), &volume, script).await, ["0", "1", "1"]);
    assert_eq!(on_host(&volume, "file"), before);
}
