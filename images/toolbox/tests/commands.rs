//! Tests of the applets where Debian's busybox is no reference, because it lacks the feature or WASI differs from Linux.

use std::fs;

use crate::common::{check, toolbox};

#[test]
fn every_listed_applet_is_found() {
    let dir = tempfile::tempdir().unwrap();
    let run = toolbox(dir.path(), &["sh", "-c", "xargs which | wc -l"], &toolbox(dir.path(), &["--list"], "").stdout);
    assert_eq!(run.stdout.trim(), toolbox(dir.path(), &["--list"], "").stdout.lines().count().to_string());
}

#[test]
fn unknown_options_are_errors() {
    // These treat every argument as an operand.
    const WITHOUT_OPTIONS: [&str; 9] = ["[", "echo", "expr", "false", "printenv", "printf", "test", "true", "yes"];
    let dir = tempfile::tempdir().unwrap();
    for name in toolbox(dir.path(), &["--list"], "").stdout.lines().filter(|name| !WITHOUT_OPTIONS.contains(name)) {
        let run = toolbox(dir.path(), &[name, "--no-such-option"], "");
        assert!(run.code != Some(0) && !run.stderr.is_empty(), "{name}: {run:?}");
    }
}

#[test]
fn invalid_modes_and_owners_are_errors() {
    check(&[
        ("touch f; chown '1 2' f", "", 1),
        ("touch f; chgrp 4294967295 f", "", 1),
        ("touch f; chmod u+r, f || chmod 17777 f || chmod z+r f", "", 1),
        ("find . -perm 9", "", 1),
    ]);
}

#[test]
fn unknown_owners_are_warnings() {
    check(&[
        ("mkdir d; chown -R no-app:no-app d && chown no-app: d && chown no-app.no-app d && chgrp no-app d", "", 0),
        ("touch f; install -o no-app -g no-app f g && install -d -o no-app d && ls", "d\nf\ng\n", 0),
        ("touch f; chown no-app f 2>&1", "chown: ignoring the unknown user no-app; use a numeric ID\n", 0),
        ("chown no-app missing", "", 1),
    ]);
}

#[test]
fn lookup_commands_work() {
    check(&[
        ("getent passwd 0 | cut -d: -f1,3; getent group no-such-group", "root:0\n", 2),
        ("getent hosts localhost | awk '{ print $1, $2; exit }'; getent hosts a.invalid", "127.0.0.1 localhost\n", 2),
        ("getent ahostsv4 192.0.2.1 | head -n 1", "192.0.2.1       STREAM 192.0.2.1\n", 0),
        (
            "dig +short +search localhost; dig +noall +answer +search localhost A",
            "127.0.0.1\nlocalhost.\t0\tIN\tA\t127.0.0.1\n",
            0,
        ),
        ("dig a.invalid | grep -c NXDOMAIN; dig localhost SRV", "1\n", 1),
        (
            "nmeter -d0 '%3t' | head -n1 | tr 0-9 N; nmeter -d-1 'up %[T1]' | tr 0-9 N",
            "NN:NN:NN.NNN\nup NN:NN:NN.N\n",
            0,
        ),
        ("nmeter -d-1 %c", "", 1),
    ]);
}

#[test]
fn extensions_of_other_builds_work() {
    check(&[
        (
            "mkdir -p d/e; touch d/e/a.tmp d/b; find d -name '*.tmp' -delete; find d -type d -empty -delete; ls d",
            "b\n",
            0,
        ),
        ("touch a; find . -delete; ls; echo $?", "0\n", 0),
        ("echo x > f; install -D -m 644 f etc/conf; install -d a/b; install f a/b; cat etc/conf a/b/f", "x\nx\n", 0),
        ("mkdir -p d/tmp; touch d/a d/b.log d/tmp/c; tar c --exclude='*.log' --exclude tmp d | tar t", "d/\nd/a\n", 0),
        ("echo x > f; echo f > list; tar czf a.tgz -T list; rm f; tar xf a.tgz; cat f", "x\n", 0),
        ("mkdir a b; touch a/x b/y; tar c -C a x -C ../b y | tar t", "x\ny\n", 0),
        ("mkdir d; echo k > d/a.c; echo k > d/b.h; grep -r --include='*.c' k d", "d/a.c:k\n", 0),
        ("printf '2G\\n10K\\n3M\\n' | sort -h", "10K\n3M\n2G\n", 0),
        ("printf 'a b\\nc\\n' | xargs -d '\\n' -n1; printf '1 2\\n3\\n' | xargs -L1", "a b\nc\n1 2\n3\n", 0),
        ("seq 4 | sed -n '0~2p'; printf 'a\\na\\n' | sed '0,/a/s//b/'; seq 3 | sed 2q5", "2\n4\nb\na\n1\n2\n", 5),
        (
            "awk 'BEGIN { x = 2; x ^= 3; print x, -2^2, 2^3^2, 2**-1, sqrt(16), exp(0), log(1), atan2(0, -1) }'",
            "8 -4 512 0.5 4 1 0 3.14159\n",
            0,
        ),
        ("export A=1 B=2; echo '$A ${B} $C $' | envsubst; echo '$A $host' | envsubst '${A}'", "1 2  $\n1 $host\n", 0),
        ("date -d 2024-03-01T12:00:00Z +%s; date -d '2024-03-01 14:00:00 +0200' +%s", "1709294400\n1709294400\n", 0),
        ("date -d @951782400 '+%c %j'; date -d @-1 +%F", "Tue Feb 29 00:00:00 2000 060\n1969-12-31\n", 0),
        ("echo é | sed 's/^.$/x/'; echo 010 | awk '{ print $1 + 1 }'", "x\n11\n", 0),
    ]);
}

#[test]
fn bad_input_fails_without_output() {
    let scripts = [
        "echo a | cut -f0",
        "echo a | sed '/a/{p'",
        "echo a | sed 's/a/\\U&/'",
        "echo a | sed 's/a/\\1/'",
        "echo a | sed -E 's/(a{999}){999}//'",
        "echo 'a-b_' | base64 -d",
        "awk 'function f(n) { return f(n + 1) } BEGIN { f(0) }'",
        "awk 'BEGIN { $1e9 = 1 }'",
        "awk 'BEGIN { printf \"%999999d\", 1 }'",
        "awk \"BEGIN { print $(printf '%5000s' | tr ' ' '(') }\"",
        "awk 'BEGIN { IGNORECASE = 1 }'",
        "touch f; tar cjf a.tbz f",
        "TZ=CET-1CEST,M13.1.0,M1.1.0 date",
        "nslookup -port=5353 127.0.0.1",
        "nslookup -timeout=soon 127.0.0.1",
        "touch f; cp --preserve=xattr f g",
        "date 010100002020",
        "hostname other",
        "df .",
    ];
    check(&scripts.map(|script| (script, "", 1)));
}

#[test]
fn cp_preserves_listed_attributes() {
    let script = "touch -d @5 f; cp --preserve=mode f a; cp --preserve=mode,timestamps f b; \
                  cp -a --no-preserve=ownership f c; cp -a --no-preserve=all f d; find . -type f -newer f";
    check(&[(script, "./a\n./d\n", 0)]);
}

#[test]
fn write_errors_name_the_destination() {
    check(&[
        ("echo x > f; cp f /dev/full 2>&1", "cp: can't copy 'f' to '/dev/full': No space left on device\n", 1),
        ("echo x > f; cat f 2>&1 > /dev/full", "cat: write error: No space left on device\n", 1),
        ("touch f; mv f no/g 2>&1", "mv: can't move 'f' to 'no/g': No such file or directory\n", 1),
    ]);
}

#[test]
fn nslookup_accepts_busybox_options() {
    let script = "nslookup -timeout=2 -retry=3 -port=53 -querytype=a -nosearch -debug 127.0.0.1 | cut -d' ' -f1";
    check(&[(script, "Query\nName:\nAddress\n", 0)]);
}

#[test]
fn stalled_pipe_reader_warns() {
    let script = "echo a > f; tail -f f | sed -n p | xargs -n1 2> err & until [ -s err ]; do sleep 0.1; done; \
                  grep -o 'xargs: cannot start' err; exit";
    check(&[(script, "xargs: cannot start\n", 0)]);
}

#[test]
fn regex_search_takes_linear_time() {
    check(&[("printf '%5000s\\n' | tr ' ' a | grep -cE '(a*)*(a|aa)+b'", "0\n", 1)]);
}

#[test]
fn tar_stays_inside_its_directory() {
    let dir = tempfile::tempdir().unwrap();
    let mut archive = tar::Builder::new(Vec::new());
    for (name, target) in [("../up", ""), ("a/../../../up2", ""), ("link", ".."), ("link/through", "")] {
        let mut header = tar::Header::new_gnu();
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        header.as_old_mut().linkname[..target.len()].copy_from_slice(target.as_bytes());
        header.set_entry_type(if target.is_empty() { tar::EntryType::Regular } else { tar::EntryType::Symlink });
        header.set_size(0);
        header.set_cksum();
        archive.append(&header, &[][..]).unwrap();
    }
    fs::write(dir.path().join("a.tar"), archive.into_inner().unwrap()).unwrap();
    let run = toolbox(dir.path(), &["sh", "-c", "mkdir out; tar xf a.tar -C out; echo $?; find . -type f"], "");
    assert_eq!(run.stdout, "1\n./a.tar\n./out/link/through\n./out/up\n./out/up2\n");
}

/// The corpus cannot cover this, because busybox does the same only for root.
#[test]
fn tar_restores_modes_despite_the_umask() {
    let dir = tempfile::tempdir().unwrap();
    let script = "umask 022; touch f; chmod 775 f; tar cf a.tar f; rm f; tar xf a.tar; stat -c %a f";
    assert_eq!(toolbox(dir.path(), &["sh", "-c", script], "").stdout, "775\n");
}

#[test]
fn tar_reads_pax_names() {
    let (dir, name) = (tempfile::tempdir().unwrap(), "é".repeat(100));
    let mut archive = tar::Builder::new(Vec::new());
    archive.append_pax_extensions([("path", name.as_bytes())]).unwrap();
    let mut header = tar::Header::new_ustar();
    header.set_size(2);
    header.set_mode(0o644);
    archive.append_data(&mut header, "short", &b"x\n"[..]).unwrap();
    fs::write(dir.path().join("a.tar"), archive.into_inner().unwrap()).unwrap();
    assert_eq!(toolbox(dir.path(), &["tar", "-xmf", "a.tar"], "").code, Some(0));
    assert_eq!(fs::read_to_string(dir.path().join(name)).unwrap(), "x\n");
}
