//! A module that takes each trapping instruction across the limit of its operands.

/// Size of the module's memory, in bytes.
const MEMORY: u32 = 65_536;

/// An instruction with the last operands that it accepts, and with the first that it rejects.
pub(super) struct Edge {
    /// A statement that uses the parameters 0 and 1.
    pub(super) statement: String,
    kind: &'static str,
    accepted: [String; 2],
    rejected: [String; 2],
    /// A part of the trap's message.
    pub(super) message: &'static str,
}

pub(super) fn edges() -> Vec<Edge> {
    accesses().into_iter().chain(divisions()).chain(truncations()).collect()
}

fn accesses() -> Vec<Edge> {
    let widths = [("i32", "8", 1), ("i32", "16", 2), ("i32", "", 4), ("i64", "", 8), ("f32", "", 4), ("f64", "", 8)];
    let mut edges = Vec::new();

    // The size of the offset selects the addressing mode.
    for ((kind, bits, bytes), offset) in widths.into_iter().zip([0, 5, 300].into_iter().cycle()) {
        let sign = if bits.is_empty() { "" } else { "_s" };
        let load = format!("(drop ({kind}.load{bits}{sign} offset={offset} (local.get 0)))");
        let store = format!("({kind}.store{bits} offset={offset} (local.get 0) ({kind}.const 1))");
        let last = MEMORY - offset - bytes;

        edges.extend([load, store].map(|statement| Edge {
            statement,
            kind: "i32",
            accepted: [last, 0].map(|it| it.to_string()),
            rejected: [last + 1, 0].map(|it| it.to_string()),
            message: "out of bounds memory access",
        }));
    }
    edges
}

fn divisions() -> Vec<Edge> {
    let mut edges = Vec::new();
    for (kind, least) in [("i32", i32::MIN.into()), ("i64", i64::MIN)] {
        let by_zero = ["div_u", "rem_s", "rem_u"].map(|name| (name, [least, -1], [1, 0], "divide by zero"));
        let signed = [
            ("div_s", [1, least], [1, 0], "divide by zero"),
            ("div_s", [least + 1, -1], [least, -1], "integer overflow"),
        ];

        edges.extend(by_zero.into_iter().chain(signed).map(|(name, accepted, rejected, message)| Edge {
            statement: format!("(drop ({kind}.{name} (local.get 0) (local.get 1)))"),
            kind,
            accepted: accepted.map(|it| it.to_string()),
            rejected: rejected.map(|it| it.to_string()),
            message,
        }));
    }
    edges
}

fn truncations() -> Vec<Edge> {
    let limits = [
        ("i32.trunc_f32_s", "0x1.fffffep30", "0x1p31"),
        ("i32.trunc_f32_s", "-0x1p31", "-0x1.000002p31"),
        ("i32.trunc_f32_u", "0x1.fffffep31", "0x1p32"),
        ("i32.trunc_f32_u", "-0x1.fffffep-1", "-1"),
        ("i32.trunc_f64_s", "0x1.fffffffffffffp30", "0x1p31"),
        ("i32.trunc_f64_s", "-2147483648.9999", "-2147483649"),
        ("i32.trunc_f64_u", "0x1.fffffffffffffp31", "0x1p32"),
        ("i64.trunc_f32_s", "-0x1p63", "-0x1.000002p63"),
        ("i64.trunc_f32_u", "0x1.fffffep63", "0x1p64"),
        ("i64.trunc_f64_s", "0x1.fffffffffffffp62", "0x1p63"),
        ("i64.trunc_f64_s", "-0x1p63", "-0x1.0000000000001p63"),
        ("i64.trunc_f64_u", "-0x1.fffffffffffffp-1", "-1"),
        ("i64.trunc_f64_u", "0", "nan"),
    ];

    Vec::from(limits.map(|(name, accepted, rejected)| Edge {
        statement: format!("(drop ({name} (local.get 0)))"),
        kind: if name.contains("f32") { "f32" } else { "f64" },
        accepted: [accepted, "0"].map(String::from),
        rejected: [rejected, "0"].map(String::from),
        message: if rejected == "nan" { "invalid conversion" } else { "integer overflow" },
    }))
}

/// Returns a module that tries the edge whose index is the number of its arguments. It prints `accepted` between the
/// two attempts.
pub(super) fn module(edges: &[Edge]) -> String {
    let mut functions = String::new();
    let mut cases = String::new();

    for (index, Edge { statement, kind, accepted, rejected, .. }) in edges.iter().enumerate() {
        let call = |[a, b]: &[String; 2]| format!("(call $e{index} ({kind}.const {a}) ({kind}.const {b}))");
        let is_selected = format!("(i32.eq (i32.load (i32.const 32)) (i32.const {}))", index + 1);

        functions += &format!("(func $e{index} (param {kind} {kind}) {statement})");
        cases += &format!("(if {is_selected} (then {} (call $print) {}))", call(accepted), call(rejected));
    }

    format!(
        r#"(module
             (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
             (import "wasi_snapshot_preview1" "args_sizes_get" (func $count (param i32 i32) (result i32)))
             (memory (export "memory") 1)
             (data (i32.const 0) "\08\00\00\00\09\00\00\00accepted\n")
             (func $print (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 40))))
             {functions}
             (func (export "_start") (drop (call $count (i32.const 32) (i32.const 36))) {cases}))"#
    )
}
