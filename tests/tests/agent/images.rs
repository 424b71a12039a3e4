//! The agent and `husk image` sharing one image store.

use std::path::Path;
use std::process::Output;

use husk_test_support::husk::command;
use husk_test_support::world::{World, sleeper};
use serde_json::{Value, json};

fn image(world: &World, args: &[&str]) -> Output {
    let mut command = command();
    command.current_dir(world.path(".")).arg("image").args(args).arg("--data-dir").arg(world.path("data"));
    command.output().expect("husk starts")
}

fn combined_output(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

fn write_guest(path: &Path) {
    let name = path.file_name().expect("a file").to_string_lossy();
    std::fs::write(path, sleeper(&name)).expect("written");
}

/// Returns the names of all images in the store.
fn names(world: &World) -> Vec<String> {
    let list: Value = serde_json::from_slice(&image(world, &["ls", "-o", "json"]).stdout).expect("JSON");
    let images = list.as_array().expect("images").iter();
    images
        .flat_map(|image| image["names"].as_array().expect("names"))
        .map(|name| name.as_str().unwrap().to_owned())
        .collect()
}

#[test]
fn image_stays_pinned_until_its_pod_is_gone() {
    let mut world = World::new(&[]);
    write_guest(&world.path("app.wat"));
    let imported = combined_output(&image(&world, &["import", "app.wat", "--name", "app:1"]));
    let digest = imported.trim().rsplit(' ').next().expect("a digest").to_owned();
    let container = json!({"name": "app", "image": "app:1", "imagePullPolicy": "Never"});
    world.create("web", &json!({"terminationGracePeriodSeconds": 1, "containers": [container]}));
    let pod = world.wait_until_running("web");
    let status = &pod["status"]["containerStatuses"][0];
    assert_eq!(status["imageID"], format!("docker.io/library/app@{digest}"));

    let assert_pinned = |world: &World| {
        let refused = image(world, &["rm", "app:1"]);
        assert!(combined_output(&refused).contains("in use"), "{}", combined_output(&refused));
        assert!(combined_output(&image(world, &["gc", "--all"])).starts_with("0 images removed"));
    };
    assert_pinned(&world);
    world.kill();
    world.start();
    world.wait_until_running("web");
    assert_pinned(&world);
    world.delete("web");
    world.wait_until_gone("web");
    world.until("the image can be removed", |world| image(world, &["rm", "app:1"]).status.success().then_some(()));
    let left: Value = serde_json::from_slice(&image(&world, &["ls", "-o", "json"]).stdout).expect("JSON");
    assert_eq!(left, json!([]));
}

#[test]
fn images_come_from_the_configured_sources() {
    let directory = tempfile::tempdir().expect("a directory");
    let config = directory.path().join("config.yaml");
    std::fs::create_dir(directory.path().join("stick")).expect("made");
    write_guest(&directory.path().join("stick/sensor.wat"));
    let source = directory.path().join("stick");
    std::fs::write(&config, format!("husk: {{imageSources: [{source:?}]}}\n")).expect("written");
    let mut world = World::new(&["--config", &config.to_string_lossy()]);
    let spec = json!({"terminationGracePeriodSeconds": 1, "containers": [{"name": "app", "image": "sensor"}]});
    world.create("sensor", &spec);
    world.wait_until_running("sensor");
    // The imported image still starts after the USB drive is removed and the node restarts.
    std::fs::remove_dir_all(source).expect("removed");
    world.kill();
    world.start();
    world.wait_until_running("sensor");
    world.create("more", &spec);
    world.wait_until_running("more");
    assert_eq!(world.terminate(), Some(0), "{}", world.log());
}

#[test]
fn unused_images_are_collected_above_threshold() {
    let mut world = World::configured("imageGCHighThresholdPercent: 100\n");
    for name in ["app", "old"] {
        write_guest(&world.path(&format!("{name}.wat")));
        let imported = image(&world, &["import", &format!("{name}.wat"), "--name", &format!("{name}:1")]);
        assert!(imported.status.success(), "{}", combined_output(&imported));
    }
    let container = json!({"name": "app", "image": "app:1", "imagePullPolicy": "Never"});
    world.create("web", &json!({"terminationGracePeriodSeconds": 1, "containers": [container]}));
    let before = world.wait_until_running("web");
    let (app, old) = ("docker.io/library/app:1".to_owned(), "docker.io/library/old:1".to_owned());
    // Every disk exceeds this threshold, but images below the minimum age are kept.
    world.configure("{imageGCHighThresholdPercent: 1, imageGCLowThresholdPercent: 0, imageMinimumGCAge: 1h}\n");
    world.signal("HUP");
    let message = world.event("edge-7", "FreeDiskSpaceFailed", "Failed to garbage collect required amount of images");
    assert!(message.ends_with("but only found 0 bytes eligible to free."), "{message}");
    assert_eq!(names(&world), [app.clone(), old]);
    world.configure("{imageGCHighThresholdPercent: 1, imageGCLowThresholdPercent: 0, imageMinimumGCAge: 0s}\n");
    world.signal("HUP");
    world.until("only the used image remains", |world| (names(world) == [&*app]).then_some(()));
    world.until("the log entry", |world| world.log().contains("removed unused images").then_some(()));
    assert_eq!(world.wait_until_running("web")["status"]["containerStatuses"], before["status"]["containerStatuses"]);
}
