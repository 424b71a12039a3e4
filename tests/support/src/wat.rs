//! Builders for guests in text format, with WASI preview 1 imports and a shorthand for strings in memory.

/// Names and parameters of the imported WASI functions. Each returns a WASI error number, or 0 on success.
const IMPORTS: &[(&str, &str)] = &[
    ("args_get", "i32 i32"),
    ("args_sizes_get", "i32 i32"),
    ("environ_get", "i32 i32"),
    ("environ_sizes_get", "i32 i32"),
    ("clock_res_get", "i32 i32"),
    ("clock_time_get", "i32 i64 i32"),
    ("fd_allocate", "i32 i64 i64"),
    ("fd_close", "i32"),
    ("fd_filestat_get", "i32 i32"),
    ("fd_filestat_set_size", "i32 i64"),
    ("fd_prestat_dir_name", "i32 i32 i32"),
    ("fd_prestat_get", "i32 i32"),
    ("fd_pwrite", "i32 i32 i32 i64 i32"),
    ("fd_read", "i32 i32 i32 i32"),
    ("fd_readdir", "i32 i32 i32 i64 i32"),
    ("fd_renumber", "i32 i32"),
    ("fd_seek", "i32 i64 i32 i32"),
    ("fd_write", "i32 i32 i32 i32"),
    ("path_create_directory", "i32 i32 i32"),
    ("path_filestat_get", "i32 i32 i32 i32 i32"),
    ("path_link", "i32 i32 i32 i32 i32 i32 i32"),
    ("path_open", "i32 i32 i32 i32 i32 i64 i64 i32 i32"),
    ("path_readlink", "i32 i32 i32 i32 i32 i32"),
    ("path_remove_directory", "i32 i32 i32"),
    ("path_rename", "i32 i32 i32 i32 i32 i32"),
    ("path_symlink", "i32 i32 i32 i32 i32"),
    ("path_unlink_file", "i32 i32 i32"),
    ("poll_oneoff", "i32 i32 i32 i32"),
    ("random_get", "i32 i32"),
    ("sched_yield", ""),
    ("sock_accept", "i32 i32 i32"),
    ("sock_send", "i32 i32 i32 i32 i32"),
];

/// Helper functions for common operations. The first preopened directory is descriptor 3, the root.
///
/// `$open` stores the new descriptor at address 0; its flag is 1 to create a file or 2 to require a directory. `$say`
/// writes to the log. `$must` exits with 100 plus the error number if a call failed. `$sleep` sleeps for a year.
/// `$next` writes the counter `$n` as eight digits at address 2048 and increments it.
const SHORTHANDS: &str = r#"
    (global $n (mut i32) (i32.const 0))
    ;; Opens what is at a path in the first folder; 1: makes it, 2: has to be a folder. Its descriptor is at 0.
    (func $open (param $path i32) (param $length i32) (param $flags i32) (result i32)
        (call $path_open (i32.const 3) (i32.const 1) (local.get $path) (local.get $length) (local.get $flags)
            (select (i64.const 2) (i64.const 66) (i32.eq (local.get $flags) (i32.const 2)))
            (i64.const 0) (i32.const 0) (i32.const 0)))
    ;; Writes to a descriptor.
    (func $write (param $fd i32) (param $at i32) (param $length i32) (result i32)
        (i32.store (i32.const 16) (local.get $at))
        (i32.store (i32.const 20) (local.get $length))
        (call $fd_write (local.get $fd) (i32.const 16) (i32.const 1) (i32.const 24)))
    ;; Reads to 4096.
    (func $read (param $fd i32) (result i32)
        (i32.store (i32.const 16) (i32.const 4096))
        (i32.store (i32.const 20) (i32.const 4096))
        (call $fd_read (local.get $fd) (i32.const 16) (i32.const 1) (i32.const 24)))
    ;; Writes to the log.
    (func $say (param $at i32) (param $length i32)
        (drop (call $write (i32.const 1) (local.get $at) (local.get $length))))
    ;; Ends here if something went wrong.
    (func $must (param $error i32)
        (if (local.get $error) (then (call $exit (i32.add (local.get $error) (i32.const 100))))))
    ;; A year.
    (func $sleep
        (memory.fill (i32.const 32) (i32.const 0) (i32.const 48))
        (i32.store (i32.const 48) (i32.const 1))
        (i64.store (i32.const 56) (i64.const 31536000000000000))
        (drop (call $poll_oneoff (i32.const 32) (i32.const 80) (i32.const 1) (i32.const 24))))
    ;; The next number as text of 8 digits at 2048.
    (func $next
        (local $rest i32) (local $at i32)
        (local.set $rest (global.get $n))
        (local.set $at (i32.const 2055))
        (loop $digits
            (i32.store8 (local.get $at) (i32.add (i32.const 48) (i32.rem_u (local.get $rest) (i32.const 10))))
            (local.set $rest (i32.div_u (local.get $rest) (i32.const 10)))
            (local.set $at (i32.sub (local.get $at) (i32.const 1)))
            (br_if $digits (i32.ge_u (local.get $at) (i32.const 2048))))
        (global.set $n (i32.add (global.get $n) (i32.const 1))))"#;

/// Address at which strings are stored.
const TEXTS: usize = 16 << 10;

/// Returns a guest with this body for `_start`, which may call every import by name and every helper. `{text}` in the
/// body expands to the address and length of that string. Memory from 64 KiB upwards is free.
pub fn guest(body: &str) -> String {
    guest_with(2, "", body)
}

/// Like `guest`, with the given number of memory pages and additional module fields.
pub fn guest_with(pages: u64, more: &str, body: &str) -> String {
    let mut at = TEXTS;
    let mut data = String::new();
    let mut texts = |code: &str| {
        let mut pieces = code.split('{');
        let mut out = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            let (text, rest) = piece.split_once('}').expect("a closed brace");
            let escaped: String = text.bytes().map(|byte| format!("\\{byte:02x}")).collect();
            data += &format!("(data (i32.const {at}) \"{escaped}\")\n");
            out += &format!("(i32.const {at}) (i32.const {}){rest}", text.len());
            at += text.len();
        }
        out
    };
    let (more, body) = (texts(more), texts(body));
    let import = |(name, params): &(&str, &str)| {
        format!("(import \"wasi_snapshot_preview1\" {name:?} (func ${name} (param {params}) (result i32)))\n")
    };
    let imports: String = IMPORTS.iter().map(import).collect();
    format!(
        "(module\n{imports}(import \"wasi_snapshot_preview1\" \"proc_exit\" (func $exit (param i32)))\n\
         (memory (export \"memory\") {pages})\n{data}{SHORTHANDS}\n{more}\n(func (export \"_start\") {body}))"
    )
}

/// Returns a guest that exits with the error number of one call.
pub fn call(name: &str, arguments: &str) -> String {
    guest(&format!("(call $exit (call ${name} {arguments}))"))
}

/// Returns a module with only these fields and `_start`.
pub fn module(fields: &str, body: &str) -> String {
    format!("(module {fields} (func (export \"_start\") {body}))")
}

/// Wraps code in an infinite loop.
pub fn forever(body: &str) -> String {
    format!("(loop $forever {body} (br $forever))")
}

/// Wraps code in a loop that runs `count` times.
pub fn times(count: u32, body: &str) -> String {
    format!(
        "(global.set $n (i32.const 0)) (loop $again (call $next) {body} (br_if $again (i32.lt_u (global.get $n) (i32.const {count}))))"
    )
}

/// The way in which an [`announcer`] continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// It runs for an hour.
    Serves,
    /// It exits with 0.
    Completes,
    /// It exits with 1 after a second, for which it counts as ready.
    Crashes,
}

/// Returns a guest that prints one line.
pub fn announcer(line: &str, ending: Ending) -> String {
    let (seconds, code): (u64, _) = match ending {
        Ending::Serves => (3600, 1),
        Ending::Completes => (0, 0),
        Ending::Crashes => (1, 1),
    };

    let fields = format!(
        r#"(import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
        (import "wasi_snapshot_preview1" "poll_oneoff" (func $poll (param i32 i32 i32 i32) (result i32)))
        (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
        (memory (export "memory") 1)
        (data (i32.const 256) "{line}\n")"#
    );
    let body = format!(
        "(i32.store (i32.const 200) (i32.const 256))
        (i32.store (i32.const 204) (i32.const {}))
        (drop (call $write (i32.const 1) (i32.const 200) (i32.const 1) (i32.const 208)))
        (i32.store (i32.const 16) (i32.const 1))
        (i64.store (i32.const 24) (i64.const {}))
        (drop (call $poll (i32.const 0) (i32.const 64) (i32.const 1) (i32.const 128)))
        (call $exit (i32.const {code}))",
        line.len() + 1,
        seconds * 1_000_000_000,
    );
    module(&fields, &body)
}
