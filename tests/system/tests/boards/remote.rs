//! Remote access to a board with a real `kubectl`.

use std::process::Command;

use crate::boards::api::PODS;
use crate::boards::board::{Board, until};
use crate::boards::workstation::{Workstation, manifest, script, stdout_of};

impl Board {
    /// Returns a `kubectl` command that uses the kubeconfig from `husk kubeconfig`.
    pub(crate) fn kubectl(&self, args: &[&str]) -> Command {
        let mut kubectl = Command::new(husk_prerequisites::kubectl::newest().expect("board tests need kubectl"));
        let server = format!("--server=https://{}", self.address.expect("a network"));
        // `--server` discards the TLS server name from the kubeconfig.
        kubectl.args(["--kubeconfig=kubeconfig", &server, "--tls-server-name=husk", "--cache-dir=cache"]);
        kubectl.args(args).current_dir(self.workstation.path(""));
        kubectl
    }
}

#[test]
fn kubectl_works_with_token_and_fails_without() {
    let mut board = Board::new(Workstation::with(&[script("first", "sleep 100000")]));
    board.power_on();
    board.wait_until_ready("first-husk");
    board.workstation.write("second.yaml", manifest(&[script("second", "echo hello; sleep 100000")]));
    let kubectl = |line: &str| stdout_of(&mut board.kubectl(&line.split(' ').collect::<Vec<_>>()));
    assert_eq!(kubectl("apply -f second.yaml"), "pod/second created\n");
    kubectl("wait --for=condition=Ready pod/second --timeout=3m");
    until("its log", || (kubectl("logs second") == "hello\n").then_some(()));
    assert_eq!(kubectl("exec second -- hostname"), "second\n");
    kubectl("delete pod second --grace-period=1");
    assert_eq!(kubectl("get pods -o name"), "pod/first-husk\n");

    let token_file = std::fs::read_to_string(board.workstation.path("data/credentials/tokens")).expect("a file");
    let bearer = |token: &str| format!("Authorization: Bearer {token}\r\n");
    for head in [String::new(), bearer(""), bearer("guess"), bearer(&token_file[..64])] {
        for path in [PODS, "/metrics"] {
            assert_eq!(board.request_with_headers(&head, "GET", path, None).expect("a response").code, 401, "{head}");
        }
    }
}
