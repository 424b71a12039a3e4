//! Tests for bundles that an earlier release has built with a mistake.

use husk_engine::Metering;
use husk_images::ImageTable;
use husk_images::bundle::{BuildOptions, Plan, Trust, build};

use crate::bundles::support::{Fixture, fake_compile, file, pod};

#[test]
fn misplaced_key_does_not_replace_the_installed_bundle() {
    let fixture = Fixture::new();
    fixture.import(&fixture.build("first.tar", &["one"]), &Trust::default()).expect("imported");
    let before = fixture.snapshot();

    let text = pod("one", "one").replace("{name: one}", "{name: one, labels: {husk.dev/tls: a}}");
    let images = ImageTable::new([("one".to_owned(), fixture.module("one"))]);
    let pods = vec![(file("one.yaml", &text), fixture.path("."))];
    let plan =
        Plan { name: "edge", pods, images: &images, targets: &[], metering: Metering::Fuel, compile: &fake_compile };
    build(plan, &BuildOptions::default(), &fixture.path("second.tar")).expect("a bundle");

    let error = fixture.import(&fixture.path("second.tar"), &Trust::default()).expect_err("a mistake").to_string();
    assert!(error.contains("move it to metadata.annotations"), "{error}");
    assert_eq!(fixture.snapshot(), before);
}
