//! Generates programs with dense control flow. Unlike most modules of wasm-smith, they run many iterations and return.

use std::fmt::Write as _;

const FUNCTIONS: u32 = 5;

/// Returns the text of a module whose export `run` returns a checksum of the path that it took.
pub(crate) fn generate(seed: u64, with_exceptions: bool) -> String {
    let mut generator = Generator { state: seed, with_exceptions, text: String::new() };
    for function in 0..FUNCTIONS {
        let body = generator.statements(0);
        let _ = write!(
            generator.text,
            "(func $f{function} (type $t) (local $f f64) (local $v v128) (local $i i32)
                (block {body})
                (i64.add (i64.add (local.get 0) (i64.reinterpret_f64 (local.get $f)))
                    (i64x2.extract_lane 0 (local.get $v))))"
        );
    }
    format!(
        r#"(module (type $t (func (param i64) (result i64))) (memory (export "memory") 1) (tag $e)
            (global $random (export "random") (mut i32) (i32.const {seed})) (global $steps (mut i32) (i32.const 3000))
            (table funcref (elem $f3 $f4))
            ;; Returns a pseudo-random number below its argument, and 0 once the steps are used up.
            (func $pick (param i32) (result i32)
                (global.set $random (i32.add (i32.mul (global.get $random) (i32.const 1664525)) (i32.const 1)))
                (global.set $steps (i32.sub (global.get $steps) (i32.const 1)))
                (select (i32.rem_u (i32.shr_u (global.get $random) (i32.const 16)) (local.get 0)) (i32.const 0)
                    (i32.gt_s (global.get $steps) (i32.const 0))))
            {}
            (func (export "run") (result i64) (local $x i64)
                (loop (block (try_table (catch_all 0) (local.set $x (call $f0 (call $f1 (local.get $x))))))
                    (br_if 0 (call $pick (i32.const 1000))))
                (local.get $x)))"#,
        generator.text
    )
}

struct Generator {
    state: u64,
    with_exceptions: bool,
    text: String,
}

impl Generator {
    fn below(&mut self, limit: u32) -> u32 {
        self.state = self.state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.state >> 33) as u32 % limit
    }

    /// Returns statements for a position at which the branch depths up to `depth` are valid.
    fn statements(&mut self, depth: u32) -> String {
        (0..=self.below(3)).map(|_| self.statement(depth)).collect()
    }

    /// Every back edge and every call depends on `$pick` or on `$i`, so the program terminates.
    fn statement(&mut self, depth: u32) -> String {
        let (target, other, callee) = (self.below(depth + 1), self.below(depth + 1), self.below(FUNCTIONS));
        let (often, rarely) = ("(call $pick (i32.const 2))", "(i32.eq (call $pick (i32.const 5)) (i32.const 1))");
        let arithmetic = format!(
            "(local.set 0 (i64.add (i64.mul (local.get 0) (i64.const 31)) (i64.const {target})))
            (local.set $f (f64.add (local.get $f) (f64.const 0.{callee}1)))
            (local.set $v (i64x2.add (local.get $v) (i64x2.splat (local.get 0))))"
        );
        let inner = depth + 1;
        match self.below(if depth < 4 { 17 } else { 10 }) {
            0 => arithmetic,
            1 | 2 => format!("(br_if {target} {often})"),
            3 => format!("(block (br_table 0 {} {} 0 (call $pick (i32.const 4))))", target + 1, other + 1),
            4 => format!("(if {rarely} (then (local.set 0 (call $f{callee} (local.get 0)))))"),
            5 => format!("(if {rarely} (then (local.set 0 (call_indirect (type $t) (local.get 0) {often}))))"),
            6 => format!("(if {rarely} (then (return_call $f{callee} (local.get 0))))"),
            7 if self.with_exceptions => format!("(if {rarely} (then (throw $e)))"),
            7 => format!("(drop (br_if {inner} (local.get 0) {rarely}))"),
            8 => "(memory.fill (i32.const 0) (i32.wrap_i64 (local.get 0)) (call $pick (i32.const 99)))".to_owned(),
            9 => {
                let test = "(i32.and (local.tee $i (i32.add (local.get $i) (i32.const 1))) (i32.const 15))";
                let odd = "(i32.and (i32.wrap_i64 (local.get 0)) (i32.const 2))";
                match callee {
                    0 => format!("(loop {arithmetic} (br_if 0 {test}))"),
                    1 => format!("(block (loop (br_if 1 (i32.eqz {test})) (if {odd} (then {arithmetic})) (br 0)))"),
                    2 => format!("(block (loop (br_if 1 (i32.eqz {test})) (br_if 0 {odd}) {arithmetic} (br 0)))"),
                    3 => format!("(local.set 0 (loop (result i64) {arithmetic} (local.get 0) (br_if 0 {test})))"),
                    _ => format!("(local.get 0) (loop (type $t) {arithmetic} (br_if 0 {test})) (drop)"),
                }
            }
            10 => format!("(block {})", self.statements(inner)),
            11 | 12 => format!("(loop {} (br_if 0 {often}))", self.statements(inner)),
            13 => format!("(if {often} (then {} (br {})))", self.statements(inner), target + 1),
            14 if self.with_exceptions => format!("(try_table (catch $e {target}) {})", self.statements(inner)),
            14 => format!("(if {often} (then {}))", self.statements(inner)),
            _ => format!("(if {often} (then {}) (else {}))", self.statements(inner), self.statements(inner)),
        }
    }
}
