//! The Cargo profiles of `cargo install`, of releases and of boards optimise every crate.

use toml::{Table, Value};

const MANIFEST: &str = include_str!("../../Cargo.toml");

/// Returns a setting of a package as Cargo resolves it: any inherited entry for the package precedes the profile's own.
fn setting(profiles: &Value, profile: &str, package: &str, key: &str) -> String {
    let chain = || std::iter::successors(profiles.get(profile), |child| profiles.get(child.get("inherits")?.as_str()?));
    let specific = chain().find_map(|profile| profile.get("package")?.get(package)?.get(key));
    let general = chain().find_map(|profile| profile.get(key));
    specific.or(general).expect("the setting exists").to_string()
}

#[test]
fn shipped_binaries_are_fully_optimised() {
    let manifest: Table = toml::from_str(MANIFEST).expect("valid TOML");
    let profiles = &manifest["profile"];

    for (profile, level, lto) in
        [("release", r#""s""#, r#""fat""#), ("dist", r#""s""#, r#""fat""#), ("board", r#""z""#, r#""fat""#)]
    {
        for package in ["husk", "husk-apiserver", "serde_json"] {
            assert_eq!(setting(profiles, profile, package, "opt-level"), level, "{package} in {profile}");
        }
        for (key, value) in [("lto", lto), ("codegen-units", "1"), ("panic", r#""abort""#), ("strip", "true")] {
            assert_eq!(setting(profiles, profile, "husk", key), value, "{key} in {profile}");
        }
    }
}

#[test]
fn engine_is_optimised_for_speed_except_on_boards() {
    let manifest: Table = toml::from_str(MANIFEST).expect("valid TOML");
    let profiles = &manifest["profile"];

    let packages = profiles["release"]["package"].as_table().expect("a table");
    assert!(packages.contains_key("husk-engine") && packages.contains_key("wasmtime"));

    for package in packages.keys() {
        assert_eq!(setting(profiles, "release", package, "opt-level"), "3", "{package}");
        assert_eq!(setting(profiles, "unoptimized", package, "opt-level"), "0", "{package}");
        assert_eq!(setting(profiles, "dist", package, "opt-level"), "3", "{package}");
        assert_eq!(setting(profiles, "board", package, "opt-level"), r#""z""#, "{package}");
    }
}
