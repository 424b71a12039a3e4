//! A bundle includes the toolbox if a probe or a hook needs it.

use std::fs;

use husk_engine::{Metering, Target};
use husk_images::ImageTable;
use husk_images::bundle::{self, BuildOptions, Plan, Trust};

use crate::bundles::support::{Fixture, fake_compile, file};

#[test]
fn toolbox_is_included_when_needed() {
    let fixture = Fixture::new();
    let toolbox = r#"(module (@custom "husk-commands" "cat\nsh\n") (func (export "_start")))"#;
    fs::write(fixture.path("toolbox.wasm"), wat::parse_str(toolbox).expect("a module")).expect("written");
    let images =
        [("app", fixture.module("app")), ("cat", fixture.module("cat")), ("toolbox", fixture.path("toolbox.wasm"))];
    let images = ImageTable::new(images.map(|(name, path)| (name.to_owned(), path)));
    for (image, fields, is_needed) in [
        ("app", "readinessProbe: {exec: {command: [cat, /ready]}}", true),
        ("app", "lifecycle: {preStop: {exec: {command: [/bin/sh, -c, ':']}}}", true),
        ("app", "livenessProbe: {exec: {command: [/scripts/live.sh]}}", true),
        ("app", "livenessProbe: {exec: {command: [check]}}", false),
        ("cat", "readinessProbe: {exec: {command: [cat, /ready]}}", false),
    ] {
        let pod = format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: p}}, spec: {{containers: [{{name: c, image: {image}, {fields}}}]}}}}"
        );
        let (pods, targets) = (vec![(file("p.yaml", &pod), fixture.path("."))], &[Target::Aarch64]);
        let plan =
            Plan { name: "edge", pods, images: &images, targets, metering: Metering::Fuel, compile: &fake_compile };
        let summary = bundle::build(plan, &BuildOptions::default(), &fixture.path("edge.tar"))
            .expect("a bundle")
            .summary(&Trust::default());
        let summary = summary.expect("a summary");
        let toolbox = summary.images.iter().find(|image| image.name.contains("toolbox"));
        assert_eq!(toolbox.map(|toolbox| toolbox.code.len()), is_needed.then_some(1), "{image} {fields}");
    }
}
