//! Precedence of flags, environment variables and the configuration file, and the log format.

use husk_test_support::husk::command;
use husk_test_support::world::{World, shell};
use serde_json::Value;

#[test]
fn json_log_has_only_json_lines() {
    let mut world = World::without_agent(&["--log-format", "json"]);
    // Cover several kinds of log line: a warning, a reload and the shutdown.
    std::fs::write(world.path("manifests/bad.yaml"), "kind: [nonsense\n").expect("written");
    world.start();
    world.seed_code_cache();
    world.create("web", &shell("echo \"quotes\"; sleep 1000"));
    world.wait_until_running("web");
    world.until("the warning is logged", |world| world.log().contains("bad.yaml").then_some(()));
    world.signal("HUP");
    world.until("the reload is logged", |world| world.log().contains("configuration unchanged").then_some(()));
    assert_eq!(world.terminate(), Some(0), "{}", world.log());
    let log = world.log();
    for line in log.lines() {
        let entry: Value = serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"));
        let level = entry["level"].as_str().unwrap_or_default();
        assert!(["ERROR", "WARN", "INFO"].contains(&level), "{line}");
        assert!(entry["timestamp"].is_string() && entry["fields"]["message"].is_string(), "{line}");
    }
    assert!(log.contains(r#""level":"WARN""#) && log.contains(r#""message":"ready""#), "{log}");
}

#[test]
fn flags_override_environment_which_overrides_file() {
    let mut world = World::without_agent(&[]);
    let (data_from_file, data_from_env) = (world.path("data-of-the-file"), world.path("data-of-the-environment"));
    let (socket, pods) = (world.path("husk.sock"), world.path("manifests"));
    let config = |more: &str| {
        format!(
            "staticPodPath: {}\nhusk: {{nodeName: of-the-file, dataDir: {}{more}}}\n",
            pods.display(),
            data_from_file.display()
        )
    };
    let start_agent = |world: &mut World, environment: &[(&str, &std::path::Path)], flags: &[&str]| {
        let mut agent = command();
        agent.arg("agent").env("HUSK_CONFIG", world.path("config.yaml")).args(flags);
        agent.envs(environment.iter().copied());
        world.launch_as(agent);
        world.wait_until_serving();
    };
    let nodes = |world: &World| -> Vec<String> {
        let nodes = world.get("/api/v1/nodes").expect("a response").ok();
        let names = nodes["items"].as_array().expect("nodes").iter().map(|node| node["metadata"]["name"].to_string());
        names.collect()
    };
    for data in [&data_from_file, &data_from_env] {
        husk_test_support::code_cache::seed(&data.join("modules"));
    }

    // All settings come from the file, which `HUSK_CONFIG` names.
    world.configure(&config(&format!(", socket: {}", socket.display())));
    std::fs::write(pods.join("beacon.yaml"), crate::agent::static_pods::MANIFEST).expect("written");
    start_agent(&mut world, &[], &[]);
    assert_eq!(nodes(&world), ["\"of-the-file\""]);
    assert!(data_from_file.join("state.redb").exists());
    world.wait_until_running("beacon-of-the-file");
    world.terminate();
    // The environment overrides the file, and a flag overrides both.
    world.configure(&config(", socket: /nowhere/husk.sock"));
    start_agent(
        &mut world,
        &[("HUSK_SOCKET", &socket), ("HUSK_DATA_DIR", &data_from_env)],
        &["--node-name", "of-the-flag"],
    );
    assert_eq!(nodes(&world), ["\"of-the-flag\""]);
    assert!(data_from_env.join("state.redb").exists());
    world.wait_until_running("beacon-of-the-flag");
    world.terminate();
    let flags = ["--socket", &socket.display().to_string(), "--data-dir", &world.data.display().to_string()];
    let nowhere = std::path::Path::new("/nowhere/at/all");
    start_agent(&mut world, &[("HUSK_SOCKET", nowhere), ("HUSK_DATA_DIR", nowhere)], &flags);
    assert!(world.data.join("state.redb").exists());
    assert_eq!(world.terminate(), Some(0), "{}", world.log());
}
