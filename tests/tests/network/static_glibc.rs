//! A binary with static glibc must load no NSS module. Linking `husk` that way takes minutes, so a small program with
//! the same source file stands in for it.

use std::fs;
use std::process::Command;

use husk_test_support::husk::root;
use husk_test_support::namespace::is_isolated;

const PROGRAM: &str = r#"
mod static_glibc;

use std::ffi::{c_char, c_void};

unsafe extern "C" {
    fn getpwnam(name: *const c_char) -> *mut c_void;
    fn getgrnam(name: *const c_char) -> *mut c_void;
    fn getservbyname(name: *const c_char, protocol: *const c_char) -> *mut c_void;
}

fn main() {
    if std::env::args().any(|argument| argument == "restricted") {
        static_glibc::disable_nss_modules();
    }
    // A change of the file must not undo the restriction.
    std::fs::write("nsswitch.conf", std::fs::read_to_string("nsswitch.conf").unwrap() + "\n").unwrap();

    std::net::ToSocketAddrs::to_socket_addrs("localhost:1").unwrap();
    unsafe {
        assert!(!getpwnam(c"root".as_ptr()).is_null() && !getgrnam(c"root".as_ptr()).is_null());
        getservbyname(c"ntp".as_ptr(), std::ptr::null());
    }
    print!("{}", std::fs::read_to_string("/proc/self/maps").unwrap());
}
"#;

#[test]
fn static_binary_loads_no_nss_module() {
    if !is_isolated() {
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let path = |name| dir.path().join(name);
    fs::write(path("main.rs"), PROGRAM).expect("written");
    fs::copy(root().join("runtime/cli/src/static_glibc.rs"), path("static_glibc.rs")).expect("copied");

    let mut rustc = Command::new("rustc");
    rustc.args(["--edition=2024", "-Ctarget-feature=+crt-static", "-o"]).args([path("main"), path("main.rs")]);
    let built = rustc.output().expect("rustc starts");
    assert!(built.status.success(), "{built:?}");

    for database in ["hosts", "passwd", "group", "services"] {
        // The module `compat` is part of glibc.
        fs::write(path("nsswitch.conf"), format!("{database}: compat files\n")).expect("written");
        let loads_module = |mode| {
            let script = format!("mount --bind nsswitch.conf /etc/nsswitch.conf && exec ./main {mode}");
            let output = Command::new("unshare").args(["--mount", "sh", "-c", &script]).current_dir(&dir).output();
            let output = output.expect("unshare starts");
            assert!(output.status.success(), "{database}, {mode}: {output:?}");
            String::from_utf8_lossy(&output.stdout).contains("libnss_")
        };

        assert!(loads_module("default"), "{database}: the control must load the module");
        assert!(!loads_module("restricted"), "{database}");
    }
}
