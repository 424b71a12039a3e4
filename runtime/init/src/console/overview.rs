//! The upper part of the screen: the board's name, addresses, cluster state, problems and pods.

use std::path::Path;
use std::thread::{self, Thread};
use std::time::Duration;

use husk_api::json::{items, text};
use husk_update::{RELEASE_FILE, Release};
use serde_json::Value;

use crate::journal::{logging, terminals};
use crate::{network, update};

/// The refresh interval grows by this step while nothing changes. Some PCs have a display even without a monitor.
const INTERVAL_STEP: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_secs(30);
/// Width of the column of labels.
const LABEL: usize = 9;

/// Starts the thread that draws the overview, if there is a screen. Unparking the thread refreshes it.
pub(crate) fn start() -> Option<Thread> {
    let screen = terminals::get()?.screen.as_ref()?;
    let drawing = thread::spawn(move || {
        let socket = update::agent_socket();
        let mut shown = Vec::new();
        let mut interval = INTERVAL_STEP;

        loop {
            let status = update::agent_json(&socket, "/ui/status");
            let table = update::agent_json(&socket, "/api/v1/pods?includeObject=None");
            let mut addresses = network::summary();
            // The last line has the name servers.
            addresses.pop();

            let sections = [
                ("Name:", vec![name(&status)]),
                ("Network:", addresses),
                ("Cluster:", vec![cluster(&status)]),
                ("Bundle:", releases(&status)),
                ("Problem:", wrap(&problems(logging::problems(), &status), screen.columns.saturating_sub(LABEL))),
                ("Pod:", pods(&table)),
            ];
            let lines = layout(&sections, screen.rows);
            drop((status, table));

            if lines != shown {
                screen.draw(&lines);
                shown = lines;
                interval = INTERVAL_STEP;
            }
            interval = (interval + INTERVAL_STEP).min(MAX_INTERVAL);
            thread::park_timeout(interval);
        }
    });
    Some(drawing.thread().clone())
}

/// Returns the name of the node, or else of the host, with the version of the system.
pub(super) fn name(status: &Value) -> String {
    let system = rustix::system::uname();
    let host = system.nodename().to_string_lossy();
    let release = Release::read(Path::new(RELEASE_FILE)).map(|it| format!(" ({} {})", it.board, it.version));
    format!("{}{}", status["name"].as_str().unwrap_or(&host), release.unwrap_or_default())
}

fn cluster(status: &Value) -> String {
    match status["cluster"]["state"].as_str() {
        Some(state) => format!("{state} {}", text(&status["cluster"]["server"])),
        None if status.is_null() => "Unknown".into(),
        None => "Standalone".into(),
    }
}

/// Returns a line for each bundle, with the release that runs and any later one.
fn releases(status: &Value) -> Vec<String> {
    let describe = |release: &Value| {
        let [name, version, state, running] = ["name", "version", "state", "running"].map(|it| text(&release[it]));
        let other = if running == version || running.is_empty() { String::new() } else { format!(", {running} runs") };
        format!("{name} {version} {state}{other}")
    };
    items(&status["releases"]).iter().map(describe).collect()
}

/// Adds the problems in the agent's `/ui/status` to those of init.
fn problems(mut problems: Vec<String>, status: &Value) -> Vec<String> {
    if status.is_null() {
        problems.push("the agent is not ready".into());
    }

    let mut add = |subject: &str, message: &Value| {
        if message.as_str().is_some_and(|message| !problems.iter().any(|known| known.ends_with(message))) {
            problems.push(format!("{subject}: {}", text(message)));
        }
    };
    if status["cluster"]["state"] != "Connected" {
        add("cluster", &status["cluster"]["message"]);
    }
    for part in items(&status["checks"]).iter().chain(items(&status["peripherals"])) {
        add(text(&part["name"]), &part["error"]);
    }
    for condition in items(&status["node"]["conditions"]) {
        let kind = text(&condition["type"]);
        let is_fault = kind.ends_with("Pressure") || ["StateLost", "ReadonlyFilesystem", "TimeUnknown"].contains(&kind);
        let is_problem = if condition["status"] == "True" { is_fault } else { kind == "Ready" };
        if is_problem {
            add(kind, &condition["message"]);
        }
    }
    if matches!(text(&status["update"]["phase"]), "Failed" | "RolledBack") {
        add("update", &status["update"]["message"]);
    }
    problems
}

/// Returns a line for each row of the API's table. Unhealthy pods come first, because not all may fit.
fn pods(table: &Value) -> Vec<String> {
    let mut unhealthy = Vec::new();
    let mut healthy = Vec::new();

    for row in items(&table["rows"]) {
        let [name, ready, state, restarts] = [0_usize, 1, 2, 3].map(|column| text(&row["cells"][column]));
        let is_ready = ready.split_once('/').is_some_and(|(ready, all)| ready == all);
        // The age of the last restart would change at every refresh.
        let restarts = restarts.split(' ').next().unwrap_or_default();

        let list = if is_ready || state == "Completed" { &mut healthy } else { &mut unhealthy };
        list.push(format!("{name:32.40} {ready} {state}, {restarts} restarts"));
    }
    unhealthy.append(&mut healthy);
    unhealthy
}

/// Breaks texts between words, because their remedy comes last. Continuation lines start with a space.
fn wrap(texts: &[String], width: usize) -> Vec<String> {
    let mut lines = Vec::new();
    for text in texts {
        let mut line = String::new();
        for word in text.split_whitespace() {
            if !line.is_empty() {
                if line.len() + word.len() >= width {
                    lines.push(std::mem::take(&mut line));
                }
                line.push(' ');
            }
            line.push_str(word);
        }
        lines.push(line);
    }
    lines
}

/// Shares the rows among labelled sections, by shortening the longest ones.
fn layout(sections: &[(&str, Vec<String>)], rows: usize) -> Vec<String> {
    let height = |limit: usize| sections.iter().map(|(_, lines)| lines.len().clamp(1, limit)).sum::<usize>();
    let limit = (1..rows).rfind(|limit| height(*limit) <= rows).unwrap_or(1);

    let mut result = Vec::new();
    for (label, lines) in sections {
        let shown = if lines.len() > limit { limit - 1 } else { lines.len() };
        for line in &lines[..shown] {
            result.push(format!("{:LABEL$}{}", if line.starts_with(' ') { "" } else { *label }, line.trim()));
        }

        if lines.is_empty() {
            result.push(format!("{label:LABEL$}none"));
        } else if shown < lines.len() {
            result.push(format!("{label:LABEL$}and {} more lines", lines.len() - shown));
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn failing_pod_is_shown_among_many() {
        let mut rows = vec![json!({"cells": ["web", "1/1", "Running", "0"]}); 99];
        rows.push(json!({"cells": ["meter", "0/1", "CrashLoopBackOff", "3 (20s ago)"]}));

        let lines = layout(&[("Problem:", Vec::new()), ("Pod:", pods(&json!({"rows": rows})))], 4);
        assert_eq!(lines[0], "Problem: none");
        assert!(lines[1].starts_with("Pod:     meter") && lines[1].ends_with("0/1 CrashLoopBackOff, 3 restarts"));
        assert_eq!(lines[3..], ["Pod:     and 98 more lines"]);
    }

    #[test]
    fn each_problem_is_listed_once() {
        let status = json!({
            "cluster": {"state": "Unreachable", "server": "https://a", "message": "timed out"},
            "peripherals": [{"name": "relay"}, {"name": "rs485", "error": "missing"}],
            "node": {"conditions": [
                {"type": "Ready", "status": "True", "message": "ready"},
                {"type": "DiskPressure", "status": "True", "message": "full"},
                {"type": "ReadonlyFilesystem", "status": "True", "message": "locked"},
            ]},
        });

        let expected = ["locked", "cluster: timed out", "rs485: missing", "DiskPressure: full"];
        assert_eq!(problems(vec!["locked".into()], &status), expected);
        assert_eq!(cluster(&status), "Unreachable https://a");
        assert_eq!(problems(Vec::new(), &Value::Null), ["the agent is not ready"]);
    }

    #[test]
    fn long_problem_keeps_its_remedy() {
        let lines = layout(&[("Problem:", wrap(&["it is full;\nempty it".into()], 12))], 5);
        assert_eq!(lines, ["Problem: it is full;", "         empty it"]);
    }
}
