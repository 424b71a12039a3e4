//! The toolbox's commands whose behaviour depends on WASI and on the container's mounts.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use husk_engine::{ContainerConfig, Mount, Quota};

use crate::file_system::support::{ENGINE, config, output, read, tree};

/// The toolbox as a component and as a core module.
const TOOLBOXES: [&str; 2] = ["toolbox", "toolbox.p1"];

fn measure(dir: &Path) -> io::Result<u64> {
    fs::read_dir(dir)?.map(|entry| Ok(Quota::cost(entry?.metadata()?.len()))).sum()
}

#[tokio::test]
async fn df_reports_quotas_and_host_sizes() {
    let script = "df -P /data/old | tail -n 1 | xargs; rm /data/old; df -h /data | tail -n 1 | xargs
        df -B 1 /free | awk 'NR == 2 { print $2, $6 }'; df | awk 'NR > 1 { print $6 }' | sort | xargs
        df /none > /dev/null 2>&1 || echo missing";
    for toolbox in TOOLBOXES {
        let (data, free) = (tree(&["old=text"]), tree(&[]));
        let quota = Quota::new(data.path().canonicalize().expect("a path"), 4 * Quota::BLOCK, measure);
        let config = ContainerConfig {
            pod: Some(ENGINE.pod(Default::default(), None).with_quotas(vec![Arc::new(quota)])),
            mounts: vec![Mount::new(data.path(), "/data", false), Mount::new(free.path(), "/free", true)],
            working_dir: Some("/data".into()),
            ..config(toolbox)
        };
        let host = rustix::fs::statvfs(free.path()).expect("a file system");
        let host = format!("{} /free", host.f_blocks * host.f_frsize);
        let expected = ["husk 16 4 12 25% /data", "husk 16.0K 0 16.0K 0% /data", &host, "/ /data /free", "missing"];
        assert_eq!(output(&config, &["sh", "-c", script]).await, expected, "{toolbox}");
    }
}

#[tokio::test]
async fn links_and_moves_respect_volumes() {
    let script = "cd /a; ln -s /a/dir/file link; readlink link; [ link -ef dir/file ] && echo same
        cp link dir/file 2> /dev/null || cat link; echo
        ln -sf /b/file link; cat link ../b/file; echo
        touch -d @1000000000 dir/file; mv dir /b; stat -c %Y /b/dir/file; ls";
    for toolbox in TOOLBOXES {
        let (a, b) = (tree(&["dir/file=text"]), tree(&["file=other"]));
        let mounts = vec![Mount::new(a.path(), "/a", false), Mount::new(b.path(), "/b", false)];
        let lines = output(&ContainerConfig { mounts, ..config(toolbox) }, &["sh", "-c", script]).await;
        assert_eq!(lines, ["/a/dir/file", "same", "text", "otherother", "1000000000", "link"], "{toolbox}");
        assert_eq!(read(&b, "dir/file"), "text");
    }
}

#[tokio::test]
async fn names_need_not_be_utf8() {
    let script = r#"cd /usb; ls > /out/ls; cat *; echo; find . -type f | xargs cat; echo; cp -r /usb/ /out/copy
        tar c . | tar x -C /out; ls | while read name; do rm -rf "/usb/$name"; done; [ -e $'T\374r' ] || rm -f T*; ls | wc -l"#;
    // The second name has the character with which a component sees the first.
    let names = [&b"T\xfcr"[..], "T\u{10fefc}r".as_bytes()].map(OsStr::from_bytes);
    for (toolbox, names) in TOOLBOXES.into_iter().zip([&names[..], &names[..1]]) {
        let usb = tree(&["a=1"]);
        let out = tree(&[]);
        names.iter().for_each(|name| fs::write(usb.path().join(name), "2").expect("written"));

        let mounts = vec![Mount::new(usb.path(), "/usb", false), Mount::new(out.path(), "/out", false)];
        let lines = output(&ContainerConfig { mounts, ..config(toolbox) }, &["sh", "-c", script]).await;
        let all = "2".repeat(names.len()) + "1";
        assert_eq!(lines, [&all, &all, "0"], "{toolbox}");
        assert!(fs::read(out.path().join("ls")).expect("a file").ends_with(b"T\xfcr\na\n"), "{toolbox}");
        assert!(["copy", "."].iter().all(|dir| out.path().join(dir).join(names[0]).exists()), "{toolbox}");
    }
}

#[tokio::test]
async fn deep_nesting_does_not_overflow_the_stack() {
    let script = r#"awk 'function f(n) { for (k in ARGV) print sprintf("%s", substr(f(n + 1), 1)) } BEGIN { f(0) }'
        awk "BEGIN { print $(printf '%5000s' | tr ' ' '(') }"; echo alive"#;
    let expected = [
        "awk: function calls are nested too deeply; use a loop",
        "awk: line 1: the program is nested too deeply",
        "alive",
    ];
    assert_eq!(output(&config("toolbox"), &["sh", "-c", &format!("exec 2>&1; {script}")]).await, expected);
}
