//! The remedies for mistaken command lines, and `husk manifests`.

use std::fs;
use std::net::TcpStream;

use husk_test_support::husk::{BAD_INPUT, output, root};
use husk_test_support::ports;

use crate::cli::agent::{CommandOutput, TestAgent};

fn husk(line: &str) -> CommandOutput {
    CommandOutput::new(output(&Vec::from_iter(line.split(' '))))
}

#[test]
fn mistakes_name_their_remedy() {
    for (line, remedy) in [
        ("run -f pod.yaml", "`husk run FILE`"),
        ("check --filename=pod.yaml", "`husk check FILE`"),
        ("simulate -f pod.yaml", "`husk simulate FILE`"),
        ("apply pod.yaml", "`husk apply -f pod.yaml`"),
        ("apply -f a.yaml b.yaml", "`husk apply -f b.yaml`"),
        ("create pod.yaml", "`husk create -f pod.yaml`"),
        ("create secret generic key", "`kubectl create secret`"),
        ("rollout undo deployment/web", "`kubectl rollout`"),
        ("scale --replicas 2", "`husk kubeconfig --local`"),
        ("port-forward web 80", "`kubectl port-forward`"),
        ("ps", "`husk get pods`"),
        ("aply", "'apply'"),
        ("agent --listen 8001", "such as 127.0.0.1:8001"),
    ] {
        let output = husk(line);
        assert!(output.code == BAD_INPUT && output.err.contains(remedy), "{line}: {output:?}");
        assert!(!output.err.contains("-- -"), "{line}: {output:?}");
    }
}

#[test]
fn agent_listens_on_localhost() {
    let address = ports::reserve_address();
    let _agent = TestAgent::start_with_flags(&["--listen", &format!("localhost:{}", address.port())]);
    TcpStream::connect(address).expect("the port is open");
}

#[test]
fn every_manifest_of_deploy_is_printed() {
    let entries = fs::read_dir(root().join("deploy")).expect("a directory");
    let mut files: Vec<_> = entries.map(|entry| entry.expect("an entry").path()).collect();
    files.sort();

    let mut texts = Vec::new();
    for file in files {
        let text = fs::read_to_string(&file).expect("readable");
        assert_eq!(husk(&format!("manifests {}", file.file_stem().expect("a name").display())).ok(), text);
        texts.push(text);
    }
    assert_eq!(husk("manifests").ok(), texts.join("---\n"));
}

#[test]
fn internal_subcommands_are_not_suggested() {
    for line in ["pull", "compiler", "updat"] {
        let output = husk(line);
        assert!(output.code == BAD_INPUT && !output.err.contains("-worker"), "{output:?}");
    }
}

#[test]
fn help_is_grouped_and_wrapped_once() {
    let help = husk("--help").ok();
    let (_, others) = help.split_once(" Other:\n").expect("a group");
    let others: Vec<_> = others.lines().map_while(|line| line.split_whitespace().next()).collect();
    assert_eq!(others, ["version", "completions"]);
    assert!(help.contains(" Develop:\n  new "), "{help}");

    let help = husk("run --help").ok();
    let paragraph = help.split("\n\n").find(|text| text.starts_with("An image is")).expect("a paragraph");
    let lengths: Vec<_> = paragraph.lines().map(str::len).collect();
    assert!(lengths.iter().rev().skip(1).all(|length| length.abs_diff(lengths[0]) < 20), "{paragraph}");
}

#[test]
fn cause_is_printed_once() {
    assert_eq!(husk("bundle inspect missing.tar").err.matches("No such file").count(), 1);
}
