//! Relative paths start at the working directory, whatever the guest's runtime.

use husk_core::io::Outcome;
use husk_engine::{ContainerConfig, Mount};
use tempfile::TempDir;

use crate::file_system::support::{
    PATH_TOOLS, READS_NAMES, check, config, from_text, layered, output, read, start, tree, with_path,
};

/// Mounts a volume at `/data` and another at the working directory `/w`, and returns them in that order.
fn with_volumes(config: &mut ContainerConfig) -> (TempDir, TempDir) {
    let (data, work) = (tree(&["other=elsewhere"]), tree(&["in=input", "data/", "tmp/"]));
    config.mounts = vec![Mount::new(data.path(), "/data", false), Mount::new(work.path(), "/w", false)];
    config.working_dir = Some("/w".into());
    (data, work)
}

#[tokio::test]
async fn rust_tells_relative_from_absolute_paths() {
    for guest in PATH_TOOLS {
        let mut config = config(guest);
        let (data, work) = with_volumes(&mut config);
        let steps = [
            ("pwd", "/w"),
            ("read:in", "input"),
            ("read:/in", "NotFound"),
            ("list:.", "data/ in tmp/"),
            ("write:data/relative", "ok"),
            ("write:/data/absolute", "ok"),
            ("write:./tmp/kept", "ok"),
            ("write:/private", "ok"),
            ("read:../data/other", "elsewhere"),
            ("rename:in:moved", "ok"),
            ("cd:tmp", "ok"),
            ("list:.", "kept"),
        ];
        check(&config, &steps).await;
        let written = [(&work, "data/relative"), (&data, "absolute"), (&work, "tmp/kept")];
        assert_eq!(written.map(|(dir, name)| read(dir, name)), ["new"; 3], "{guest}");
        assert_eq!([read(&work, "private"), read(&work, "moved")], ["NotFound", "input"], "{guest}");
        assert_eq!(start(config).await.working_dir_warning(), None);
    }
}

#[tokio::test]
async fn default_is_the_root() {
    for guest in PATH_TOOLS {
        let mut config = config(guest);
        let _volumes = with_volumes(&mut config);
        config.working_dir = None;
        check(&config, &[("pwd", "/"), ("write:x", "ok"), ("read:/x", "new"), ("read:w/in", "input")]).await;
    }
}

#[tokio::test]
async fn may_be_in_the_image_or_behind_its_symlink() {
    for (directory, listing) in
        [("/srv", "page"), ("srv/", "page"), ("/current", "page"), ("/new/dir", ""), ("/app/../srv", "page")]
    {
        let (mut config, _image) = layered("path-tool", &["srv/page=text", "current->/srv"]);
        config.working_dir = Some(directory.into());
        assert_eq!(output(&config, &["list:.", "write:out", "size:out"]).await.concat(), format!("{listing}ok3"));
    }
}

#[tokio::test]
async fn c_without_chdir_has_one() {
    if !husk_prerequisites::built::has_c_guests() {
        return;
    }

    for (from, to, content) in
        [("in", "data/out", "input"), ("/w/in", "/w/data/out", "input"), ("../data/other", "./data/out", "elsewhere")]
    {
        let mut config = config("copier.p1");
        let (_data, work) = with_volumes(&mut config);
        output(&config, &[from, to]).await;
        assert_eq!(read(&work, "data/out"), content, "{from} {to}");
    }
}

/// Returns a module that creates each of `paths` below descriptor 3, and traps if that fails.
fn creates(imports: &str, paths: &[&str]) -> (ContainerConfig, TempDir) {
    let data = |(n, path): (usize, &&str)| format!("(data (i32.const {}) {path:?})", n * 32);
    let call = |(n, path): (usize, &&str)| {
        format!(
            "(if (call $open (i32.const 3) (i32.const 1) (i32.const {}) (i32.const {}) (i32.const 1)
                (i64.const 64) (i64.const 0) (i32.const 0) (i32.const 1024)) (then unreachable))",
            n * 32,
            path.len()
        )
    };
    let text = format!(
        r#"(module {imports}
            (import "wasi_snapshot_preview1" "path_open" (func $open (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32)))
            (memory (export "memory") 1) {} (func (export "_start") {}))"#,
        paths.iter().enumerate().map(data).collect::<String>(),
        paths.iter().enumerate().map(call).collect::<String>(),
    );
    from_text(&text)
}

/// Zig's standard library passes both kinds of path with descriptor 3.
#[tokio::test]
async fn descriptor_3_is_the_working_directory_if_its_name_is_not_read() {
    let (mut config, _file) = creates("", &["data/relative", "/data/absolute"]);
    let (data, work) = with_volumes(&mut config);
    let container = start(config).await;
    assert_eq!((container.wait().await, container.working_dir_warning()), (Outcome::Code(0), None));
    assert_eq!([read(&work, "data/relative"), read(&data, "absolute")], ["", ""]);
}

#[tokio::test]
async fn unknown_runtime_gets_a_warning_and_keeps_its_data() {
    let (mut config, _file) = creates(READS_NAMES, &["out", "data/absolute"]);
    let (data, work) = with_volumes(&mut config);
    let container = start(config).await;
    assert_eq!(container.wait().await, Outcome::Code(0));
    assert!(container.working_dir_warning().is_some_and(|warning| warning.starts_with("workingDir /w: ")));
    assert_eq!([read(&work, "out"), read(&data, "absolute")], ["", ""]);
}

#[tokio::test]
async fn guessed_path_removes_only_own_files() {
    const EPERM: i32 = 63;
    let unlink = "(call $exit (call $unlink (i32.const 3) (i32.const 0) (i32.const 9)))";
    let replace =
        format!("(drop (call $open (i32.const 3) (i32.const 0) (i32.const 9) (i32.const 9) (i32.const 0))) {unlink}");
    let below_descriptor = "(drop (call $open (i32.const 3) (i32.const 0) (i32.const 5) (i32.const 2) (i32.const 0)))
        (call $exit (call $unlink (i32.load (i32.const 1024)) (i32.const 6) (i32.const 3)))";
    for (body, code, content) in [(unlink, EPERM, "kept"), (below_descriptor, EPERM, "kept"), (&replace, 0, "NotFound")]
    {
        let ((mut config, _file), data) =
            (from_text(&with_path(READS_NAMES, "cache/old", body)), tree(&["cache/old=kept"]));
        (config.mounts, config.working_dir) = (vec![Mount::new(data.path(), "/data", false)], Some("/data".into()));
        assert_eq!(start(config).await.wait().await, Outcome::Code(code), "{body}");
        assert_eq!(read(&data, "cache/old"), content, "{body}");
    }
}

/// The module has the equivalent of `char *prefix = "/"`, and reads it in a function that formats a path.
#[tokio::test]
async fn own_pointer_to_a_slash_is_not_patched() {
    for parameters in ["i32", "i32 i32", "i32 i32 i32 i32 i32"] {
        let characters = b"0/.6D".map(|byte| format!("(i32.store8 (i32.const 64) (i32.const {byte}))")).concat();
        let (mut config, _file) = from_text(&format!(
            r#"(module {READS_NAMES}
                (import "wasi_snapshot_preview1" "fd_prestat_get" (func (param i32 i32) (result i32)))
                (memory (export "memory") 1) (global (mut i32) (i32.const 0)) (data (i32.const 32) "\24\00\00\00/\00")
                (func $format (param {parameters}) (result i32) {characters} (drop (i32.const -1)) (i32.load (i32.const 32)))
                (func (export "_start") (if (i32.ne (call $format {}) (i32.const 36)) (then unreachable))))"#,
            parameters.replace("i32", "(i32.const 0)")
        ));
        config.working_dir = Some("/w".into());
        assert_eq!(start(config).await.wait().await, Outcome::Code(0), "{parameters}");
    }
}
