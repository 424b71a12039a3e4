use std::sync::LazyLock;

use proptest::prelude::*;
use wasmtime::{Engine, Instance, Module, Ref, Store, Trap};

use super::*;

/// A tiny chunk size, so that small inputs exercise every case of large ones.
const TINY: u32 = 5;
const SLOTS: u64 = 40;

/// Export name and body of each operation, with the parameters destination (0), source (1) and length (2). `$a` and
/// `$t` use the index type under test; `$b` and `$u` use `i32`.
const OPERATIONS: [(&str, &str); 10] = [
    ("fill", "(memory.fill $a {0} (i32.wrap_i64 (local.get 1)) {2})"),
    ("copy within", "(memory.copy $a $a {0} {1} {2})"),
    ("copy there", "(memory.copy $b $a (i32.wrap_i64 (local.get 0)) {1} (i32.wrap_i64 (local.get 2)))"),
    ("copy here", "(memory.copy $a $b {0} (i32.wrap_i64 (local.get 1)) (i32.wrap_i64 (local.get 2)))"),
    ("init", "(memory.init $a $d {0} (i32.wrap_i64 (local.get 1)) (i32.wrap_i64 (local.get 2)))"),
    ("table fill", "(table.fill $t {0} (ref.func $f2) {2})"),
    ("table copy within", "(table.copy $t $t {0} {1} {2})"),
    ("table copy there", "(table.copy $u $t (i32.wrap_i64 (local.get 0)) {1} (i32.wrap_i64 (local.get 2)))"),
    ("table copy here", "(table.copy $t $u {0} (i32.wrap_i64 (local.get 1)) (i32.wrap_i64 (local.get 2)))"),
    ("table init", "(table.init $t $e {0} (i32.wrap_i64 (local.get 1)) (i32.wrap_i64 (local.get 2)))"),
];

/// Returns a module with all operations, and with varied contents so that a wrong copy shows.
fn module_text(index: &str) -> String {
    let place = |number: usize| match index {
        "i64" => format!("(local.get {number})"),
        _ => format!("(i32.wrap_i64 (local.get {number}))"),
    };
    let operations: String = OPERATIONS
        .iter()
        .map(|(name, body)| {
            let body = (0..3).fold((*body).to_owned(), |body, n| body.replace(&format!("{{{n}}}"), &place(n)));
            format!("(func (export {name:?}) (param i64 i64 i64) {body})\n")
        })
        .collect();
    let functions: String = (0..7).map(|n| format!("(func $f{n} (result i32) (i32.const {n}))\n")).collect();
    let data: String = (0..200).map(|n| format!("\\{:02x}", n * 7 % 256)).collect();
    let others: String = (1..SLOTS).map(|n| format!("$f{} ", n * 5 % 7)).collect();
    let members: String = (0..SLOTS).map(|n| format!("$f{} ", n * 3 % 7)).collect();
    format!(
        r#"(module
            (memory $a (export "a") {index} 1) (memory $b (export "b") 1)
            (table $t (export "t") {index} {SLOTS} funcref) (table $u (export "u") {SLOTS} funcref)
            {functions} {operations}
            (data $d "{data}") (data (memory $b) (i32.const 65300) "{data}")
            (data (memory $a) ({index}.const 0) "{data}") (data (memory $a) ({index}.const 65336) "{data}")
            (elem $e func {members}) (elem (table $u) (i32.const 0) func {members})
            (elem (table $t) ({index}.const 1) func {others}))"#
    )
}

static ENGINE: LazyLock<Engine> = LazyLock::new(Engine::default);
/// The original and the split module for each index type.
static MODULES: LazyLock<[[Module; 2]; 2]> = LazyLock::new(|| {
    ["i32", "i64"].map(|index| {
        let original = wat::parse_str(module_text(index)).expect("text");
        let rewritten = split_by(&original, super::SplitConfig { chunk: TINY, threshold: TINY }, 0)
            .expect("readable")
            .expect("something to split");
        [original, rewritten].map(|binary| Module::from_binary(&ENGINE, &binary).expect("valid"))
    })
});

/// An instantiated module.
struct TestInstance(Store<()>, Instance);

impl TestInstance {
    fn new(module: &Module) -> Self {
        let mut store = Store::new(&ENGINE, ());
        let instance = Instance::new(&mut store, module, &[]).expect("instance");
        Self(store, instance)
    }

    fn call(&mut self, name: &str, operands: (u64, u64, u64)) -> Result<(), Option<Trap>> {
        let function = self.1.get_typed_func::<(u64, u64, u64), ()>(&mut self.0, name).expect("function");
        function.call(&mut self.0, operands).map_err(|error| error.downcast_ref().copied())
    }

    fn memories(&mut self) -> [Vec<u8>; 2] {
        ["a", "b"].map(|name| self.1.get_memory(&mut self.0, name).expect("memory").data(&self.0).to_vec())
    }

    fn tables(&mut self) -> Vec<Option<i32>> {
        let mut all = Vec::new();
        for name in ["t", "u"] {
            let table = self.1.get_table(&mut self.0, name).expect("table");
            for slot in 0..SLOTS {
                let Some(Ref::Func(function)) = table.get(&mut self.0, slot) else { panic!("a function") };
                let number = function.map(|f| f.typed::<(), i32>(&self.0).expect("type"));
                all.push(number.map(|f| f.call(&mut self.0, ()).expect("a number")));
            }
        }
        all
    }
}

fn place() -> impl Strategy<Value = u64> {
    prop_oneof![4 => 0..64_u64, 4 => 65_480..65_545_u64, 1 => (0..64_u64).prop_map(|n| (1 << 32) - n), 1 => (0..64_u64).prop_map(|n| u64::MAX - n)]
}

fn count() -> impl Strategy<Value = u64> {
    prop_oneof![8 => 0..48_u64, 1 => 65_500..65_540_u64, 1 => (0..64_u64).prop_map(|n| (1 << 32) - n), 1 => (0..64_u64).prop_map(|n| u64::MAX - n)]
}

proptest! {
    #[test]
    fn split_module_behaves_like_original(
        is_64 in any::<bool>(),
        steps in proptest::collection::vec((0..OPERATIONS.len(), place(), place(), count()), 1..12),
    ) {
        let mut instances = MODULES[usize::from(is_64)].each_ref().map(TestInstance::new);
        for (which, to, from, count) in steps {
            let name = OPERATIONS[which].0;
            let [original, rewritten] = instances.each_mut().map(|instance| instance.call(name, (to, from, count)));
            prop_assert_eq!(original, rewritten, "{} of {} from {} to {}", name, count, from, to);
            let [original, rewritten] = instances.each_mut().map(|instance| (instance.memories(), instance.tables()));
            prop_assert!(original == rewritten, "{name} of {count} from {from} to {to}");
        }
    }

    #[test]
    fn corrupt_input_does_not_panic(at in any::<proptest::sample::Index>(), byte in any::<u8>(), length in any::<proptest::sample::Index>()) {
        let mut binary = wat::parse_str(module_text("i64")).expect("text");
        let at = at.index(binary.len());
        binary[at] = byte;
        binary.truncate(length.index(binary.len() * 4));
        let is_valid = Module::validate(&ENGINE, &binary).is_ok();
        match split(&binary, crate::Target::X86_64) {
            Ok(Some(rewritten)) => {
                let validation = Module::validate(&ENGINE, &rewritten);
                prop_assert_eq!(validation.is_ok(), is_valid, "{:?} {:?}", validation, Module::validate(&ENGINE, &binary));
            }
            Ok(None) => {}
            Err(error) => prop_assert!(!is_valid, "{}", error),
        }
    }
}

#[test]
fn small_constant_lengths_are_not_split() {
    let module = |count: &str| {
        let text =
            format!(r#"(module (memory 1) (func (param i32) (memory.fill (i32.const 0) (i32.const 0) {count})))"#);
        split_text(&text)
    };
    assert_eq!(module("(i32.const 65536)"), None);
    assert!(module("(i32.const 65537)").is_some());
    assert!(module("(i32.const -1)").is_some());
    assert!(module("(local.get 0)").is_some());
    // In unreachable code the operands can have any type.
    assert!(module("(local.get 0) unreachable").is_some());
    assert_eq!(split_text("(module (memory 1) (func))"), None);
    assert!(split(b"short", crate::Target::X86_64).is_err());
}

/// Returns the split binary for a module's text, or `None` if there is nothing to split. Asserts that both binaries are
/// valid.
fn split_text(text: &str) -> Option<Vec<u8>> {
    let original = wat::parse_str(text).expect("text");
    wasmtime::Module::validate(&ENGINE, &original).expect("valid");
    let rewritten = split(&original, crate::Target::X86_64).expect("readable");
    rewritten.inspect(|rewritten| wasmtime::Module::validate(&ENGINE, rewritten).expect("still valid"))
}

#[test]
fn modules_of_all_kinds_are_split() {
    let kinds = [
        (
            "imports",
            r#"(import "a" "f" (func)) (import "a" "m" (memory 1)) (import "a" "t" (table 1 funcref)) (import "a" "g" (global i32))"#,
        ),
        (
            "recursive types",
            "(rec (type $a (func (param i32))) (type $b (func))) (type $c (func (result i32))) (memory 1) (table 1 funcref)",
        ),
        (
            "vectors",
            "(memory 1) (table 1 funcref) (func (drop (i8x16.add (v128.const i64x2 1 2) (v128.const i64x2 3 4))))",
        ),
        (
            "names",
            r#"(memory 1) (table 1 funcref) (func $named (export "named")) (@custom "name" (after last) "junk")"#,
        ),
        (
            "typed references",
            "(type $f (func)) (memory 1) (table 1 funcref) (table $typed 1 (ref null $f)) (func (param i32)
            (table.fill $typed (i32.const 0) (ref.null $f) (local.get 0)))",
        ),
    ];
    for (name, parts) in kinds {
        let text = format!(
            "(module {parts} (func (param i32)
            (memory.fill (i32.const 0) (i32.const 0) (local.get 0))
            (table.fill (i32.const 0) (ref.null func) (local.get 0))
            (memory.copy (i32.const 0) (i32.const 0) (local.get 0))
            (table.copy (i32.const 0) (i32.const 0) (local.get 0)) unreachable (memory.fill)))"
        );
        assert!(split_text(&text).is_some(), "{name}");
    }
}

#[test]
fn small_segments_are_not_split() {
    let with = |bytes: usize| {
        let data = "x".repeat(bytes);
        split_text(&format!(
            r#"(module (memory 2) (data $d "{data}") (func (param i32) (memory.init $d (i32.const 0) (i32.const 0) (local.get 0))))"#
        ))
    };
    assert_eq!(with(65_536), None);
    assert!(with(65_537).is_some());
}

#[test]
fn excessive_nesting_and_counts_are_rejected() {
    let component = [b"\0asm", &[0x0d, 0, 1, 0][..]].concat();
    let mut nested = component.clone();
    for _ in 0..10_000 {
        let mut outer = component.clone();
        outer.push(Section::COMPONENT);
        nested.as_slice().encode(&mut outer);
        nested = outer;
    }
    assert!(matches!(split(&nested, crate::Target::X86_64), Err(SplitError::TooDeep)));
    let module = wat::parse_str("(module)").expect("text");
    let sections = |section: &[u8], count: usize| [module.clone(), section.repeat(count)].concat();
    assert!(matches!(split(&sections(&[0, 1, 0], MAX_SECTIONS), crate::Target::X86_64), Ok(None)));
    assert!(matches!(split(&sections(&[0, 1, 0], MAX_SECTIONS + 1), crate::Target::X86_64), Err(SplitError::TooLarge)));
    // The function count overflows `u32`.
    let functions = [Section::FUNCTIONS, 5, 0xff, 0xff, 0xff, 0xff, 0x0f];
    assert!(matches!(split(&sections(&functions, 2), crate::Target::X86_64), Err(SplitError::TooLarge)));
}

#[test]
fn module_cannot_reference_added_functions() {
    let text = r#"(module (memory 1)
        (func (param i32) (memory.fill (i32.const 0) (i32.const 0) (local.get 0))) (export "x" (func 0)))"#;
    let mut binary = wat::parse_str(text).expect("text");
    assert!(split(&binary, crate::Target::X86_64).is_ok_and(|rewritten| rewritten.is_some()));
    let export = [1, b'x', 0, 0];
    let at = binary.windows(4).position(|four| four == export).expect("the export");
    binary[at + 3] = 1;
    assert!(
        matches!(split(&binary, crate::Target::X86_64), Err(SplitError::Unreadable(error)) if error.message().contains("out of bounds"))
    );
}

/// Two imports can refer to the same memory or table under different indices.
#[test]
fn overlapping_copy_between_aliased_imports_is_correct() {
    let text = r#"(component
        (core module $owner
            (memory (export "m") 1) (table (export "t") 40 funcref)
            (data (i32.const 0) "0123456789abcdefghijklmnopqrstuvwxyz"))
        (core instance $it (instantiate $owner))
        (core module $user
            (import "x" "m1" (memory $m1 1)) (import "x" "m2" (memory $m2 1))
            (import "x" "t1" (table $t1 40 funcref)) (import "x" "t2" (table $t2 40 funcref))
            (elem (table $t1) (i32.const 0) func $a $b $c $d $e $f $g $h $i)
            (func $a (result i32) (i32.const 0)) (func $b (result i32) (i32.const 1)) (func $c (result i32) (i32.const 2))
            (func $d (result i32) (i32.const 3)) (func $e (result i32) (i32.const 4)) (func $f (result i32) (i32.const 5))
            (func $g (result i32) (i32.const 6)) (func $h (result i32) (i32.const 7)) (func $i (result i32) (i32.const 8))
            (func (export "memory") (param i32 i32 i32) (memory.copy $m2 $m1 (local.get 0) (local.get 1) (local.get 2)))
            (func (export "table") (param i32 i32 i32) (table.copy $t2 $t1 (local.get 0) (local.get 1) (local.get 2)))
            (func (export "byte") (param i32) (result i32) (i32.load8_u $m1 (local.get 0)))
            (func (export "call") (param i32) (result i32)
                (if (result i32) (ref.is_null (table.get $t1 (local.get 0)))
                    (then (i32.const -1)) (else (call_indirect $t1 (result i32) (local.get 0))))))
        (core instance $used (instantiate $user (with "x" (instance
            (export "m1" (memory $it "m")) (export "m2" (memory $it "m"))
            (export "t1" (table $it "t")) (export "t2" (table $it "t"))))))
        (func (export "memory") (param "to" u32) (param "from" u32) (param "count" u32) (canon lift (core func $used "memory")))
        (func (export "table") (param "to" u32) (param "from" u32) (param "count" u32) (canon lift (core func $used "table")))
        (func (export "byte") (param "at" u32) (result s32) (canon lift (core func $used "byte")))
        (func (export "call") (param "at" u32) (result s32) (canon lift (core func $used "call"))))"#;
    let original = wat::parse_str(text).expect("text");
    let rewritten = split_by(&original, super::SplitConfig { chunk: TINY, threshold: TINY }, 0)
        .expect("readable")
        .expect("something to split");
    for (to, from) in [(0, 3), (3, 0), (7, 7)] {
        let seen = [&original, &rewritten].map(|binary| {
            let component = wasmtime::component::Component::from_binary(&ENGINE, binary).expect("valid");
            let mut store = Store::new(&ENGINE, ());
            let linker = wasmtime::component::Linker::new(&ENGINE);
            let instance = linker.instantiate(&mut store, &component).expect("instance");
            for name in ["memory", "table"] {
                let copy = instance.get_typed_func::<(u32, u32, u32), ()>(&mut store, name).expect("function");
                copy.call(&mut store, (to, from, 22)).expect("in bounds");
            }
            ["byte", "call"].map(|name| {
                let read = instance.get_typed_func::<(u32,), (i32,)>(&mut store, name).expect("function");
                (0..40).map(|at| read.call(&mut store, (at,)).expect("there").0).collect::<Vec<_>>()
            })
        });
        assert_eq!(seen[0], seen[1], "22 from {from} to {to}");
    }
}

#[test]
fn modules_within_components_are_split() {
    let text = r#"(component
        (component (core module (memory 1) (func (param i32) (memory.fill (i32.const 0) (i32.const 0) (local.get 0)))))
        (core module (memory i64 1) (func (param i64) (memory.copy (i64.const 0) (i64.const 1) (local.get 0)))))"#;
    let original = wat::parse_str(text).expect("text");
    let rewritten = split(&original, crate::Target::X86_64).expect("readable").expect("something to split");
    wasmtime::component::Component::from_binary(&ENGINE, &rewritten).expect("valid");
    // Both nested modules were rewritten.
    let found = |binary: &[u8]| binary.windows(2).filter(|two| *two == [CALL, 1]).count();
    assert_eq!((found(&original), found(&rewritten)), (0, 2));
}

#[test]
fn backtrace_names_the_bulk_instruction() {
    let text = r#"(module (memory 1)
        (func $clear (export "clear") (param i32) (memory.fill (i32.const 9) (i32.const 0) (local.get 0))))"#;
    let rewritten = split_text(text).expect("something to split");
    let module = Module::from_binary(&ENGINE, &rewritten).expect("valid");
    let mut store = Store::new(&ENGINE, ());
    let instance = Instance::new(&mut store, &module, &[]).expect("instance");
    let clear = instance.get_typed_func::<i32, ()>(&mut store, "clear").expect("function");
    let trapped = format!("{:#}", clear.call(&mut store, 65_530).expect_err("out of bounds"));
    let places: Vec<_> = ["memory.fill", "clear", "out of bounds"].map(|part| trapped.find(part).is_some()).to_vec();
    assert_eq!(places, [true; 3], "{trapped}");
}

#[cfg(feature = "cross")]
#[test]
fn riscv64_compiles_small_copies_and_rejects_simd() {
    let compile = |fields: &str, body: &str| {
        let module = wat::parse_str(format!("(module {fields} (func {body}))")).expect("a module");
        crate::compile_for_target(crate::Target::Riscv64, crate::Preemption::WasmtimeFuel, &module)
            .map(drop)
            .map_err(|error| error.to_string())
    };
    let (data, of_32) = (format!("{:?}", "x".repeat(32)), "(i32.const 64) (i32.const 0) (i32.const 32)");
    assert_eq!(compile("(memory 1 1)", &format!("(memory.copy {of_32})")), Ok(()));
    assert_eq!(compile(&format!("(memory 1) (data {data})"), &format!("(memory.init 0 {of_32})")), Ok(()));
    assert_eq!(compile(&format!("(memory 1) (data (i32.const 0) {data})"), ""), Ok(()));
    assert_eq!(compile("(table 100 funcref)", &format!("(table.copy {of_32})")), Ok(()));
    let vectors = compile("(memory 1)", "(v128.store (i32.const 0) (v128.load (i32.const 16)))");
    assert!(vectors.is_err_and(|error| error.contains("SIMD")));
}
