//! Compares the software arithmetic with the host's FPU.

use std::process::Command;

#[test]
fn software_arithmetic_agrees_with_the_host() {
    let dir = tempfile::tempdir().expect("a directory");
    let layout = "#define INTEGERS 1\n#define FLOATS 1\n#define POLLS_EPOCH 0\n";
    std::fs::write(dir.path().join("layout.h"), layout).expect("written");

    let sources = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/soft_float.c");
    let mut cc = Command::new("cc");
    cc.args(["-O1", "-w", "-fwrapv", "-ffp-contract=off", "-U__ARM_FP", "-I.", sources, "-lm", "-o", "compare"]);
    let compiled = cc.current_dir(&dir).output().expect("the C compiler that Rust links with");
    assert!(compiled.status.success(), "{}", String::from_utf8_lossy(&compiled.stderr));

    let output = Command::new(dir.path().join("compare")).output().expect("it starts");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "all agree\n");
}
