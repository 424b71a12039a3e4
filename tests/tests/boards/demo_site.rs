//! Follows the tutorial `docs/first-gateway.md` on the demo site.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use husk_prerequisites::{MOSQUITTO, built, find_program, kubectl, pymodbus};
use husk_site::wait_until;

use crate::kind::BOARD_SPEC;

/// The command that builds the site's programs and then starts `demo-site`, as this test does.
const START: &str = "cargo xtask site\n";

/// Returns whether the site can run on this board and machine, and reports the test as skipped otherwise.
pub(crate) fn is_possible() -> bool {
    if !["ftdi_sio", "kvaser_pci"].iter().all(|module| BOARD_SPEC.has_kernel_module(module)) {
        husk_prerequisites::not_applicable("the board has no drivers for QEMU's serial adapter and CAN controller");
        return false;
    }
    MOSQUITTO.check(find_program("mosquitto").is_some()) && pymodbus::interpreter().is_some()
}

/// The first terminal, in which the site runs.
struct Terminal<'a> {
    site: Child,
    checkout: &'a Path,
}

impl<'a> Terminal<'a> {
    fn start(checkout: &'a Path) -> Self {
        let log = File::create(checkout.join("terminal")).expect("a file");
        let mut site = Command::new(built::binary("demo-site"));
        site.arg(checkout.join("target/site")).arg(std::env::var_os("HUSK_BOARD").expect("a description of a board"));
        site.arg(built::binary("husk")).arg(built::guests());
        site.stdin(Stdio::piped()).stdout(log.try_clone().expect("a descriptor")).stderr(log);

        let mut terminal = Self { site: site.spawn().expect("the site starts"), checkout };
        // The site waits for several things in turn, each with its own timeout.
        for stage in ["booting the board", "The site is running"] {
            terminal.wait_for(0, stage);
        }
        terminal
    }

    fn output(&self) -> String {
        fs::read_to_string(self.checkout.join("terminal")).expect("readable")
    }

    /// Waits until the output after the first `offset` bytes contains the text.
    fn wait_for(&mut self, offset: usize, text: &str) {
        let waited = wait_until(text, || {
            assert_eq!(self.site.try_wait()?, None, "the site has stopped");
            Ok(self.output()[offset..].contains(text))
        });
        waited.expect("the site responds");
    }

    fn type_line(&mut self, line: &str) {
        let offset = self.output().len();
        writeln!(self.site.stdin.as_mut().expect("a pipe"), "{line}").expect("typed");

        if line == "quit" {
            wait_until("the end", || Ok(self.site.try_wait()?.is_some_and(|status| status.success()))).expect("quits");
        } else {
            self.wait_for(offset, &format!("{line}: "));
        }
    }
}

impl Drop for Terminal<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let console = fs::read(self.checkout.join("target/site/console.log")).unwrap_or_default();
            let pods = shell(self.checkout, "kubectl describe pods --request-timeout 30s").stdout;
            eprintln!("{}\n{}\n{}", self.output(), String::from_utf8_lossy(&console), String::from_utf8_lossy(&pods));
        }
        let _ = self.site.kill();
        let _ = self.site.wait();
    }
}

/// Runs commands in the second terminal.
fn shell(checkout: &Path, commands: &str) -> std::process::Output {
    let mut shell = Command::new("timeout");
    shell.args(["300", "sh", "-ec", &format!(". target/site/env\n{commands}")]);
    shell.current_dir(checkout).env("HOME", checkout).output().expect("the shell starts")
}

#[test]
fn tutorial_works() {
    if !is_possible() || kubectl::newest().is_none() {
        return;
    }

    let checkout = tempfile::tempdir().expect("a directory");
    let checkout = checkout.path();
    fs::create_dir(checkout.join("target")).expect("a directory");
    std::os::unix::fs::symlink(crate::husk::root().join("examples"), checkout.join("examples")).expect("a symlink");

    let tutorial = fs::read_to_string(crate::husk::root().join("docs/first-gateway.md")).expect("the tutorial");
    let mut blocks = tutorial.split("```").skip(1).step_by(2).map(|block| block.split_once('\n').expect("a block"));
    assert_eq!(blocks.find(|(language, _)| *language == "sh"), Some(("sh", START)));
    let mut terminal = Terminal::start(checkout);

    let mut printed = String::new();
    for (language, block) in blocks {
        match language {
            "sh" => {
                let result = shell(checkout, block);
                assert!(result.status.success(), "{block}{result:?}");
                printed = String::from_utf8_lossy(&result.stdout).into_owned();
            }
            "console" => block.lines().for_each(|line| terminal.type_line(line)),
            // The output of the previous commands, in which `…` stands for any text.
            "text" => {
                for part in block.split(['…', '\n']) {
                    assert!(printed.contains(part.trim()), "{part:?} is missing from:\n{printed}");
                }
            }
            _ => {}
        }
    }

    assert!(terminal.site.try_wait().expect("a status").is_some(), "the tutorial does not stop the site");
    let trace = fs::read_to_string(checkout.join("target/site/adapter.log")).expect("a trace");
    assert!(trace.trim_end().ends_with("parity E, data bits 8, stop bits 1"), "{trace}");
}
