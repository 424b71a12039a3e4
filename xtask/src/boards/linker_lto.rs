//! Optimises a whole program for size in LLD instead of rustc, whose link-time passes cannot be chosen.
//!
//! rustc's single round inlines across crates, but barely simplifies the result. Much of the gain of further rounds is
//! from small structs that are passed in registers once the attributes of their callees are known.

/// LLVM's standard pipelines, in the order in which they run. More rounds gain almost nothing.
///
/// LLVM has no pipeline for size. At `O2`, it follows the attribute `minsize`, which rustc sets for `opt-level = "z"`.
const ROUNDS: [&str; 3] = ["thinlto-pre-link<O2>", "lto<O2>", "default<O2>"];

/// Merges equal functions. It also precedes the first round, which would inline each crate's copy into its only caller.
const MERGE: &str = "constmerge,mergefunc,globaldce";

/// Options of LLVM, measured for AArch64.
const OPTIONS: &[&str] = &[
    // The defaults of rustc, which LLD does not have.
    "-mergefunc-use-aliases",
    "-trap-unreachable",
    "-no-trap-after-noreturn",
    // Inline tiny functions, and those with a single caller unless their frame is large.
    "-inline-threshold=15",
    "-inline-call-penalty=5",
    "-inline-max-stacksize=512",
    // Do not trade size for speed in loops and spills.
    "-disable-machine-licm",
    "-disable-lsr",
    "-split-spill-mode=size",
    // Share repeated instructions, prologues, and functions that differ only in constants.
    "-enable-machine-outliner=always",
    "-machine-outliner-reruns=2",
    "-homogeneous-prolog-epilog",
    "-enable-global-merge-func",
];

/// Returns whether a target's program is optimised in this way.
pub(super) fn is_used_for(target: &str) -> bool {
    target.starts_with("aarch64") || target.starts_with("x86_64")
}

/// Returns rustc's flags for the final crate. With `lto = "fat"`, rustc then only joins all crates into one module of
/// bitcode.
pub(super) fn flags() -> Vec<String> {
    let rounds = ROUNDS.map(|round| format!(",{round},{MERGE}")).concat();
    let mut flags = vec![
        "-Clinker-plugin-lto".to_owned(),
        "-Cno-prepopulate-passes".to_owned(),
        // The previous flag also removes the final crate's own passes.
        "-Cpasses=lto-pre-link<O2>".to_owned(),
        format!("-Clink-arg=--lto-newpm-passes={MERGE}{rounds}"),
    ];

    flags.extend(OPTIONS.iter().map(|option| format!("-Clink-arg=--mllvm={option}")));
    flags
}
