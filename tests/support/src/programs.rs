//! Modules whose output depends on every result that they compute, to compare translated code with the interpreter.

use fastrand::Rng;

const INTEGER_UNARY: &str = "clz ctz popcnt extend8_s extend16_s";
const INTEGER_BINARY: &str = "add sub mul and or xor shl shr_s shr_u rotl rotr";
const DIVISIONS: &str = "div_s div_u rem_s rem_u";
const INTEGER_RELATIONS: &str = "eq ne lt_s lt_u gt_s gt_u le_s le_u ge_s ge_u";
const FLOAT_UNARY: &str = "abs neg ceil floor trunc nearest sqrt";
const FLOAT_BINARY: &str = "add sub mul div min max copysign";
const FLOAT_RELATIONS: &str = "eq ne lt gt le ge";
const TYPES: [&str; 4] = ["i32", "i64", "f32", "f64"];

/// Number of values of each type. Their tables are followed by the memory that the programs change.
const VALUES: usize = 40;
const TABLES: usize = 64;
const SCRATCH: usize = TABLES + 4 * 8 * VALUES;

/// `$print` logs the checksum. `$TYPE` adds a value to it, and `$plain_TYPE` makes all NaNs the same.
const PRELUDE: &str = r#"
  (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "args_sizes_get" (func $host (param i32 i32) (result i32)))
  (memory (export "memory") 2048 (pagesize 1))
  (global $sum (mut i32) (i32.const 1))
  (func $i32 (param i32)
    (global.set $sum (i32.mul (i32.xor (i32.rotl (global.get $sum) (i32.const 13)) (local.get 0)) (i32.const 0x01000193))))
  (func $i64 (param i64) (call $i32 (i32.wrap_i64 (local.get 0))) (call $i32 (i32.wrap_i64 (i64.shr_u (local.get 0) (i64.const 32)))))
  (func $plain_f32 (param f32) (result f32) (select (local.get 0) (f32.const nan) (f32.eq (local.get 0) (local.get 0))))
  (func $plain_f64 (param f64) (result f64) (select (local.get 0) (f64.const nan) (f64.eq (local.get 0) (local.get 0))))
  (func $f32 (param f32) (call $i32 (i32.reinterpret_f32 (call $plain_f32 (local.get 0)))))
  (func $f64 (param f64) (call $i64 (i64.reinterpret_f64 (call $plain_f64 (local.get 0)))))
  (func $print (local $at i32)
    (loop
      (i32.store8 offset=16 (local.get $at)
        (i32.add (i32.const 97) (i32.and (i32.shr_u (global.get $sum) (i32.shl (local.get $at) (i32.const 2))) (i32.const 15))))
      (br_if 0 (i32.lt_u (local.tee $at (i32.add (local.get $at) (i32.const 1))) (i32.const 8))))
    (i32.store8 (i32.const 24) (i32.const 10))
    (i64.store (i32.const 0) (i64.const 0x900000010))
    (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 8))))
"#;

fn module(functions: &str) -> String {
    let mut rng = Rng::with_seed(50);
    let edges: [i64; 14] = [0, 1, -1, 2, 31, 32, 33, 63, 64, 127, -128, 0x8000, i32::MAX.into(), i32::MIN.into()];
    let wide = [i64::MAX, i64::MIN, 0xffff_ffff, 1 << 32, (1 << 53) + 1, (1 << 40) + (1 << 16) + 1];
    let powers = [31, 32, 63, 64].map(|power| 2_f64.powi(power));
    let floats = [0.0, 0.5, 1.0, 1.5, 2.5, 1e-40, 5e-324, 3e38, f64::MAX, f64::INFINITY, 2_147_483_648.5];

    let mut data = String::new();
    for kind in TYPES {
        let signed = floats.into_iter().chain(powers).flat_map(|value| [value, -value]).chain([f64::NAN]);
        let random = std::iter::repeat_with(|| rng.i64(..) >> rng.u32(..40));
        let values: Vec<u64> = match kind {
            "f32" => signed
                .chain(random.map(|it| it as f64 / 3e6))
                .take(VALUES)
                .map(|it| (it as f32).to_bits().into())
                .collect(),
            "f64" => signed.chain(random.map(|it| it as f64 / 3e6)).take(VALUES).map(f64::to_bits).collect(),
            _ => edges.into_iter().chain(wide).chain(random).take(VALUES).map(i64::cast_unsigned).collect(),
        };
        data.extend(values.iter().flat_map(|value| value.to_le_bytes()).map(|byte| format!("\\{byte:02x}")));
    }
    format!("(module {PRELUDE} (data (i32.const {TABLES}) \"{data}\") {functions})")
}

fn table_of(kind: &str) -> usize {
    TABLES + 8 * VALUES * TYPES.iter().position(|known| *known == kind).expect("a type")
}

/// Returns a division that cannot trap.
fn divide(kind: &str, operator: &str, a: &str, b: &str) -> String {
    let overflows = format!(
        "(i32.and ({kind}.eq {b} ({kind}.const -1)) ({kind}.eq {a} ({kind}.rotr ({kind}.const 1) ({kind}.const 1))))"
    );
    let is_unsafe =
        format!("(i32.or ({kind}.eqz {b}) {})", if operator == "div_s" { &overflows } else { "(i32.const 0)" });
    format!("({kind}.{operator} {a} (select ({kind}.const 7) {b} {is_unsafe}))")
}

/// Returns each conversion as its operand's type, its result's type, and an expression of `$a`.
fn conversions() -> Vec<(&'static str, &'static str, String)> {
    let mut all = Vec::new();
    let mut add = |from, to, name: &str| all.push((from, to, format!("({to}.{name} (local.get $a))")));
    add("i64", "i32", "wrap_i64");
    add("i32", "i64", "extend_i32_s");
    add("i32", "i64", "extend_i32_u");
    add("i64", "i64", "extend32_s");
    add("f64", "f32", "demote_f64");
    add("f32", "f64", "promote_f32");

    let pairs = ["i32", "i64"].into_iter().flat_map(|integer| ["f32", "f64"].map(|float| (integer, float)));
    let cases = Vec::from_iter(pairs.flat_map(|(integer, float)| ["s", "u"].map(|sign| (integer, float, sign))));
    for (integer, float, sign) in &cases {
        add(integer, float, &format!("convert_{integer}_{sign}"));
        add(float, integer, &format!("trunc_sat_{float}_{sign}"));
    }
    for (integer, float, sign) in cases {
        let limit = format!("0x1p{}", if integer == "i32" { 31 } else { 63 } + u32::from(sign == "u"));
        let least = if sign == "u" { "-0.75".to_owned() } else { format!("-{limit}") };
        let fits = format!(
            "(i32.and ({float}.ge (local.get $a) ({float}.const {least})) ({float}.lt (local.get $a) ({float}.const {limit})))"
        );
        all.push((
            float,
            integer,
            format!("({integer}.trunc_{float}_{sign} (select (local.get $a) ({float}.const 0) {fits}))"),
        ));
    }
    all
}

/// Returns each operation on `$a` and `$b` as their type and a statement. Constants and branches select other opcodes.
fn operations() -> Vec<(&'static str, String)> {
    let (a, b) = ("(local.get $a)", "(local.get $b)");
    let mut all = Vec::from_iter(conversions().into_iter().map(|(from, to, it)| (from, format!("(call ${to} {it})"))));

    for kind in TYPES {
        let is_float = kind.starts_with('f');
        let constants = ["3", "-3", "200", "70000", "-70000"].map(|value| format!("({kind}.const {value})"));
        let operands =
            Vec::from_iter([b].into_iter().chain(constants.iter().map(String::as_str).filter(|_| !is_float)));
        let mut add = |statement: String| all.push((kind, statement));

        for operator in if is_float { FLOAT_UNARY } else { INTEGER_UNARY }.split(' ') {
            add(format!("(call ${kind} ({kind}.{operator} {a}))"));
        }
        for operator in if is_float { FLOAT_BINARY } else { INTEGER_BINARY }.split(' ') {
            add(operands.iter().map(|b| format!("(call ${kind} ({kind}.{operator} {a} {b}))")).collect());
        }
        for operator in DIVISIONS.split(' ').filter(|_| !is_float) {
            add(operands.iter().map(|b| format!("(call ${kind} {})", divide(kind, operator, a, b))).collect());
        }
        for relation in if is_float { FLOAT_RELATIONS } else { INTEGER_RELATIONS }.split(' ') {
            let holds = format!("({kind}.{relation} {a} {b})");
            let branch = |b: &&str| format!("(if ({kind}.{relation} {a} {b}) (then (call $i32 (i32.const 5))))");
            let branches: String = operands.iter().map(branch).collect();
            add(format!("(call $i32 {holds}) (call ${kind} (select {a} {b} {holds})) {branches}"));
        }

        let narrow = match kind {
            "i32" => &["8", "16"][..],
            "i64" => &["8", "16", "32"],
            _ => &[],
        };
        let place = format!("offset={SCRATCH} (i32.and (global.get $sum) (i32.const 15))");
        add(format!(
            "({kind}.store {place} {a}) (call ${kind} ({kind}.load {place})) ({kind}.store (i32.const {}) {b})",
            SCRATCH + 3
        ));
        for bits in narrow {
            let loads = ["s", "u"].map(|sign| format!("(call ${kind} ({kind}.load{bits}_{sign} {place}))")).concat();
            add(format!("({kind}.store{bits} {place} {a}) {loads}"));
        }
        if !is_float {
            add(format!(
                "(call ${kind} ({kind}.add ({kind}.mul {a} {b}) {a})) (call ${kind} ({kind}.sub ({kind}.const 0) {a}))"
            ));
            add(format!("(call ${kind} ({kind}.xor {a} ({kind}.const -1))) (call $i32 ({kind}.eqz {a}))"));
        }
    }
    all
}

/// Returns modules that apply every numeric instruction to all pairs of values, and print a line for each.
pub fn every_instruction(per_module: usize) -> Vec<String> {
    let function = |(index, (kind, statement)): (usize, &(&str, String))| {
        let load = |at: &str| format!("({kind}.load offset={} (local.get ${at}))", table_of(kind));
        let next = |at: &str| {
            format!(
                "(br_if 0 (i32.lt_u (local.tee ${at} (i32.add (local.get ${at}) (i32.const 8))) (i32.const {})))",
                8 * VALUES
            )
        };
        let inner = if statement.contains("$b") { next("j") } else { String::new() };
        format!(
            "(func $t{index} (local $i i32) (local $j i32) (local $a {kind}) (local $b {kind})
               (loop (local.set $j (i32.const 0)) (loop (local.set $a {}) (local.set $b {}) {statement} {inner}) {}) (call $print))",
            load("i"), load("j"), next("i"),
        )
    };

    let of_chunk = |chunk: &[(&str, String)]| {
        let calls: String = (0..chunk.len()).map(|index| format!("(call $t{index})")).collect();
        module(&format!(
            "{} (func (export \"_start\") {calls})",
            chunk.iter().enumerate().map(function).collect::<String>()
        ))
    };
    operations().chunks(per_module).map(of_chunk).collect()
}

struct Signature {
    parameters: Vec<&'static str>,
    results: Vec<&'static str>,
}

/// Writes random functions. Each calls only earlier ones.
struct Generator {
    rng: Rng,
    functions: Vec<Signature>,
    /// The types of the current function's variables.
    locals: Vec<&'static str>,
    /// The calls that the current function may still have.
    calls: usize,
}

/// Returns a module with random calls, branches and accesses, which prints its checksum until its fuel runs out.
pub fn random(seed: u64) -> String {
    const FUNCTIONS: usize = 5;
    let mut generator = Generator { rng: Rng::with_seed(seed), functions: Vec::new(), locals: Vec::new(), calls: 0 };
    let mut text: String = (0..FUNCTIONS).map(|_| generator.function()).collect();
    text +=
        &format!("(table funcref (elem {}))", (0..FUNCTIONS).map(|index| format!("$r{index} ")).collect::<String>());

    (generator.locals, generator.calls) = (TYPES.to_vec(), 0);
    let calls: String = (0..FUNCTIONS).map(|index| generator.call_statement(index)).collect();
    module(&format!(
        "{text} (func (export \"_start\") (local {}) (loop {calls} (call $print) (br 0)))",
        TYPES.join(" ")
    ))
}

impl Generator {
    fn pick<T: Copy>(&mut self, all: impl IntoIterator<Item = T>) -> T {
        let all = Vec::from_iter(all);
        all[self.rng.usize(..all.len())]
    }

    fn function(&mut self) -> String {
        // Now and then, some arguments are on the stack, which leaves the function and its callers to the interpreter.
        let is_wide = self.functions.len() == 3 && self.rng.u8(..3) == 0;
        let parameters = Vec::from_iter(
            (0..if is_wide { 14 } else { self.rng.usize(..5) }).map(|_| if is_wide { "i32" } else { self.pick(TYPES) }),
        );
        let results = Vec::from_iter((0..self.rng.usize(..3)).map(|_| self.pick(TYPES)));
        (self.locals, self.calls) = ([&parameters[..], &TYPES].concat(), 2);

        let body: String = (0..4).map(|_| self.statement(2)).collect();
        let sums: String =
            self.locals.iter().enumerate().map(|(at, kind)| format!("(call ${kind} (local.get {at}))")).collect();
        let tail =
            self.functions.iter().position(|earlier| earlier.results == results).filter(|_| self.rng.u8(..3) == 0);
        let end = match tail {
            Some(callee) => format!("(return_call $r{callee} {})", self.arguments(callee, 1)),
            None => results.iter().map(|kind| self.value(kind, 2)).collect(),
        };

        let index = self.functions.len();
        let types = format!("(param {}) (result {})", parameters.join(" "), results.join(" "));
        self.functions.push(Signature { parameters, results });
        format!(
            "(type $s{index} (func {types})) (func $r{index} {types} (local {}) (local $n1 i32) (local $n2 i32) {body} {sums} {end})",
            TYPES.join(" ")
        )
    }

    fn arguments(&mut self, callee: usize, depth: u32) -> String {
        self.functions[callee].parameters.clone().iter().map(|kind| self.value(kind, depth)).collect()
    }

    fn variable(&mut self, kind: &str) -> usize {
        let candidates = Vec::from_iter((0..self.locals.len()).filter(|at| self.locals[*at] == kind));
        self.pick(candidates)
    }

    fn call_statement(&mut self, callee: usize) -> String {
        let arguments = self.arguments(callee, 1);
        let call = match self.rng.bool() {
            true => format!("(call $r{callee} {arguments})"),
            false => format!("(call_indirect (type $s{callee}) {arguments} (i32.const {callee}))"),
        };
        let results = self.functions[callee].results.clone();
        results.iter().rev().fold(call, |text, kind| text + &format!("(local.set {})", self.variable(kind)))
    }

    fn address(&mut self) -> String {
        format!("(i32.add (i32.const {SCRATCH}) (i32.and {} (i32.const 127)))", self.value("i32", 1))
    }

    fn statement(&mut self, depth: u32) -> String {
        let kind = self.pick(TYPES);
        let inner = |this: &mut Self| this.statement(depth - 1) + &this.statement(depth - 1);
        match self.rng.u8(..if depth == 0 { 7 } else { 10 }) {
            0 | 1 if self.calls > 0 && !self.functions.is_empty() => {
                self.calls -= 1;
                let callee = self.rng.usize(..self.functions.len().min(3));
                self.call_statement(callee)
            }
            2 => format!("({kind}.store {} {})", self.address(), self.value(kind, 2)),
            3 => {
                let length = match self.rng.bool() {
                    true => format!("(i32.and {} (i32.const 63))", self.value("i32", 1)),
                    false => format!("(i32.const {})", self.rng.u8(..64)),
                };
                let operator = self.pick(["copy", "fill"]);
                format!("(memory.{operator} {} {} {length})", self.address(), self.address())
            }
            4 if self.rng.u8(..3) == 0 => "(call $i32 (call $host (i32.const 32) (i32.const 36)))".to_owned(),
            7 => format!("(if {} (then {}) (else {}))", self.value("i32", 2), inner(self), inner(self)),
            8 => format!(
                "(local.set $n{depth} (i32.const 3)) (loop {} (br_if 0 (local.tee $n{depth} (i32.sub (local.get $n{depth}) (i32.const 1)))))",
                inner(self)
            ),
            9 => {
                let index = format!("(i32.and {} (i32.const 7))", self.value("i32", 1));
                format!("(block (block (block (br_table 0 1 2 1 0 2 {index})) {}) {})", inner(self), inner(self))
            }
            _ => format!("(local.set {} {})", self.variable(kind), self.value(kind, 3)),
        }
    }

    fn value(&mut self, kind: &'static str, depth: u32) -> String {
        let is_float = kind.starts_with('f');
        let plain = |text: String| if is_float { format!("(call $plain_{kind} {text})") } else { text };
        let other = self.pick(TYPES);
        let next = |this: &mut Self, kind| this.value(kind, depth - 1);

        match self.rng.u8(..if depth == 0 { 3 } else { 9 }) {
            0 | 1 => format!("(local.get {})", self.variable(kind)),
            2 => format!("({kind}.load offset={} (i32.and (global.get $sum) (i32.const 0xf8)))", table_of(kind)),
            3 => format!(
                "({kind}.load {})",
                if depth > 1 { self.address() } else { format!("(i32.const {})", SCRATCH + 1) }
            ),
            4 => format!("(select {} {} {})", next(self, kind), next(self, kind), next(self, "i32")),
            5 if kind == "i32" => {
                let relation =
                    self.pick(if other.starts_with('f') { FLOAT_RELATIONS } else { INTEGER_RELATIONS }.split(' '));
                format!("({other}.{relation} {} {})", next(self, other), next(self, other))
            }
            6 if is_float != other.starts_with('f') => {
                let verb = if is_float { "convert" } else { "trunc_sat" };
                format!("({kind}.{verb}_{other}_{} {})", self.pick(["s", "u"]), next(self, other))
            }
            _ => {
                let operator = self.pick(if is_float { FLOAT_BINARY } else { INTEGER_BINARY }.split(' '));
                plain(format!("({kind}.{operator} {} {})", next(self, kind), next(self, kind)))
            }
        }
    }
}

/// Returns a module that recurses deeper than the native stack allows, with host calls and values that must survive.
pub fn recursion() -> String {
    module(
        r#"(func $down (param $depth i32) (param $value i64) (result i64)
             (if (i32.eqz (local.get $depth)) (then
               (if (i32.eqz (i32.and (global.get $sum) (i32.const 3))) (then (drop (call $host (i32.const 32) (i32.const 36)))))
               (return (local.get $value))))
             (call $down (i32.sub (local.get $depth) (i32.const 1)) (i64.mul (local.get $value) (i64.const 0x100000003)))
             (i64.rotl (i64.const 7))
             (i64.xor (local.get $value)))
           (func (export "_start")
             (loop (call $i64 (call $down (i32.const 14) (i64.extend_i32_u (global.get $sum)))) (call $print) (br 0)))"#,
    )
}

/// Returns a module that passes signalling NaNs to each arithmetic instruction, also beside the constants for which a C
/// compiler omits it. The module traps unless every result is a quiet NaN, and logs a line for each group of checks.
pub fn signalling_nans() -> String {
    let mut functions = String::new();
    let mut calls = String::new();

    for (kind, bits, quiet) in [("f32", "i32", "0x7fc00000"), ("f64", "i64", "0x7ff8000000000000")] {
        let x = format!("(global.get $nan_{kind})");
        let mut results =
            Vec::from(["ceil", "floor", "trunc", "nearest", "sqrt"].map(|name| format!("({kind}.{name} {x})")));
        for name in ["add", "sub", "mul", "div", "min", "max"] {
            for other in ["0", "-0", "1", "-1", "-nan:0x1"].map(|value| format!("({kind}.const {value})")) {
                results.extend([format!("({kind}.{name} {x} {other})"), format!("({kind}.{name} {other} {x})")]);
            }
            results.push(format!("({kind}.{name} ({kind}.const nan:0x1) ({kind}.const 1))"));
        }

        let conversions = match kind {
            "f32" => {
                ["(f32.demote_f64 (global.get $nan_f64))", "(f32.demote_f64 (f64.promote_f32 (global.get $nan_f32)))"]
            }
            _ => ["(f64.promote_f32 (global.get $nan_f32))", "(f64.promote_f32 (f32.const -nan:0x1))"],
        };
        results.extend(conversions.map(String::from));

        functions += &format!(
            "(global $nan_{kind} (mut {kind}) ({kind}.const nan:0x200000))
             (func $is_quiet_{kind} (param {kind})
               ({bits}.and ({bits}.reinterpret_{kind} (local.get 0)) ({bits}.const {quiet}))
               (if ({bits}.ne ({bits}.const {quiet})) (then unreachable)))\n"
        );
        for (index, group) in results.chunks(10).enumerate() {
            let checks = Vec::from_iter(group.iter().map(|result| format!("(call $is_quiet_{kind} {result})")));
            functions += &format!("(func $check_{kind}_{index} {})\n", checks.join("\n"));
            calls += &format!("(call $check_{kind}_{index}) (call $print)\n");
        }
    }

    let keeps_sign = "(if (i64.eqz (i64.reinterpret_f64 (f64.promote_f32 (f32.const -0)))) (then unreachable))";
    module(&format!(r#"{functions} (func (export "_start") {calls} {keeps_sign})"#))
}
