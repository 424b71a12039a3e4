//! Attacks on the module parser and compiler: invalid files and excessively large modules.

use crate::hostile::arena::{Arena, assert_contained};
use crate::hostile::attack::Attack;
use crate::hostile::wasm::{CODE, CUSTOM, EXPORTS, IMPORTS};
use crate::hostile::wasm::{
    body, export, functions, module, number, one_type, raw_section, section, sized, start, with_code,
};

#[test]
fn invalid_modules_are_rejected() {
    let empty_module = with_code(&[]);
    let truncated = empty_module[..empty_module.len() - 3].to_vec();
    let with_section = |bytes: Vec<u8>| [empty_module.clone(), bytes].concat();
    assert_contained([
        Attack::new("an empty file", Vec::new()).rejected("it is empty"),
        Attack::new("64 MB of zeros", vec![0; 64 << 20]).rejected("").grows(80),
        Attack::new("a program for Linux", b"\x7fELF\x02\x01\x01".to_vec()).rejected("ELF"),
        Attack::new("the magic number alone", b"\0asm".to_vec()).rejected(""),
        Attack::new("a module of version 99", b"\0asm\x63\0\0\0".to_vec()).rejected(""),
        Attack::new("a truncated module", truncated).rejected(""),
        Attack::new("a section that is longer than the file", with_section(b"\x00\xff\xff\xff\xff\x0f".to_vec()))
            .rejected(""),
        Attack::new("an unterminated LEB128", with_section([vec![CUSTOM], vec![0xff; 64]].concat()))
            .rejected("truncated"),
        Attack::new("a custom section without name", with_section(raw_section(CUSTOM, &[]))).rejected("not valid"),
        Attack::new("a custom section with a name of 4 GB", with_section(raw_section(CUSTOM, b"\xff\xff\xff\xff\x0f")))
            .rejected(""),
        Attack::new("sections in the wrong order", module(&[functions(1), one_type()])).rejected("unknown type 0"),
        Attack::new("a count of four billion", module(&[section(1, u32::MAX as usize, [])])).rejected("exceeds limit"),
        Attack::new("a component with a truncated module", b"\0asm\x0d\0\x01\0\x01\x09\0asm\x01\0\0\0\xff".to_vec())
            .rejected("not valid"),
        Attack::new("invalid opcodes", with_code(&[0xff; 100])).rejected("illegal opcode"),
        Attack::new("no _start", "(module)".to_owned()).not_created("_start"),
        Attack::new("a _start with parameters", "(module (func (export \"_start\") (param i32)))".to_owned())
            .not_created("_start"),
        Attack::new("a _start that is a memory", "(module (memory (export \"_start\") 1))".to_owned())
            .not_created("_start"),
        Attack::new(
            "an unknown import",
            "(module (import \"host\" \"system\" (func)) (func (export \"_start\")))".to_owned(),
        )
        .not_created("host::system"),
        Attack::new(
            "an import with the wrong type",
            "(module (import \"wasi_snapshot_preview1\" \"fd_close\" (func (param i64))) (func (export \"_start\")))"
                .to_owned(),
        )
        .not_created("fd_close"),
        Attack::new("a shared memory", "(module (memory 1 1 shared) (func (export \"_start\")))".to_owned())
            .not_created("unsupported feature: threads"),
        Attack::new("a million open parentheses", "(".repeat(1 << 20)).rejected(""),
    ]);
}

#[test]
fn huge_modules_compile_within_limits_or_are_rejected() {
    assert_contained([
        Attack::new("5,000 functions", many_functions(5_000)).exits(0).grows(200),
        Attack::new("two million functions", many_functions(2_000_000)).rejected("").grows(400),
        Attack::new("a function of 500 KB", with_code(&b"\x41\x01\x1a".repeat(170_000))).exits(0).grows(600),
        Attack::new("a function of 8 MB", with_code(&[1; 8 << 20])).rejected(""),
        Attack::new("10,000 nested blocks", with_code(&nested(10_000))).grows(400).exits(0),
        Attack::new("a function with a million locals", with_locals(1_000_000, 1)).rejected(""),
        Attack::new("50,000 locals that all live", with_locals(50_000, 1)).exits(0),
        Attack::new("100,000 exports", exports(100_000)).exits(0).grows(256),
        Attack::new("100,000 imports", imports(100_000)).not_created("unknown::").grows(256),
        Attack::new("a name of a megabyte", imports_of(&"n".repeat(1 << 20))).rejected(""),
        Attack::new("names of control characters", imports_of("\u{1b}[2J\r\n\0")).not_created(""),
        Attack::new("a custom section of 32 MB", custom(32 << 20)).exits(0).grows(256),
        Attack::new("100,000 custom sections", customs(100_000)).exits(0),
        Attack::new("200 nested components", components(200)).rejected(""),
        Attack::new("a component with a thousand instances", instances(1000)).not_created("no entry point"),
        Attack::new("a type that doubles thirty times", doubled_types(30)).rejected(""),
    ]);
}

/// A small module can occupy a compiler for hours or make it exhaust memory.
// spec: TERM-04
#[test]
fn compile_bombs_hit_time_and_memory_limits() {
    // Test each limit separately, because which one is reached first depends on the speed of the machine.
    let arena = |limit: &str| {
        // Compile the neighbor's shell before setting a limit that it could exceed on a slow machine.
        let mut world = Arena::new(&[]).world;
        world.delete("neighbour");
        world.wait_until_gone("neighbour");
        world.terminate();
        world.configure(&format!("husk: {{{limit}}}"));
        world.start();
        Arena::with_world(world)
    };
    let trivial = || Attack::new("a trivial module afterwards", with_code(&[])).exits(0);
    let slow =
        |name| Attack::new(name, with_locals(50_000, 100_000)).not_created("exceeded the limit of 2 s of CPU time");
    // The second attempt fails without compiling again.
    arena("compileTimeout: 2s").run_all([slow("800 KB that take minutes"), slow("the same once more"), trivial()]);
    arena("compileMemory: 72Mi").run_all([
        Attack::new("3 MB that need hundreds of MB", with_code(&b"\x41\x01\x1a".repeat(1_000_000)))
            .not_created("exceeded the limit of 75497472 bytes of memory"),
        trivial(),
    ]);
}

fn many_functions(count: usize) -> Vec<u8> {
    let code = section(CODE, count, std::iter::repeat_n(body(&[]), count));
    module(&[one_type(), functions(count), start(0), code])
}

fn nested(depth: usize) -> Vec<u8> {
    [b"\x02\x40".repeat(depth), vec![0x0b; depth]].concat()
}

fn with_locals(count: usize, times: usize) -> Vec<u8> {
    let function = [vec![1], number(count), vec![0x7e, 0x0b]].concat();
    module(&[one_type(), functions(times), start(0), section(CODE, times, vec![sized(&function); times])])
}

fn exports(count: usize) -> Vec<u8> {
    let all = (0..count).map(|n| export(format!("e{n}").as_bytes(), 0)).chain([export(b"_start", 0)]);
    module(&[one_type(), functions(1), section(EXPORTS, count + 1, all), section(CODE, 1, [body(&[])])])
}

fn import(name: &str) -> Vec<u8> {
    [sized(b"unknown"), sized(name.as_bytes()), vec![0, 0]].concat()
}

fn imports(count: usize) -> Vec<u8> {
    let all = (0..count).map(|n| import(&format!("i{n}")));
    module(&[one_type(), section(IMPORTS, count, all), functions(1), start(count), section(CODE, 1, [body(&[])])])
}

fn imports_of(name: &str) -> Vec<u8> {
    module(&[one_type(), section(IMPORTS, 1, [import(name)]), functions(1), start(1), section(CODE, 1, [body(&[])])])
}

fn custom(size: usize) -> Vec<u8> {
    [with_code(&[]), raw_section(CUSTOM, &[sized(b"big"), vec![7; size]].concat())].concat()
}

fn customs(count: usize) -> Vec<u8> {
    [with_code(&[]), raw_section(CUSTOM, &sized(b"small")).repeat(count)].concat()
}

fn components(depth: usize) -> String {
    format!("{}{}", "(component ".repeat(depth), ")".repeat(depth))
}

fn instances(count: usize) -> String {
    format!("(component (core module $m (memory 1)) {})", "(core instance (instantiate $m))".repeat(count))
}

/// Returns a short component whose type expands to 2^n elements.
fn doubled_types(count: usize) -> String {
    let double = |n: usize| format!("(type $t{} (tuple $t{n} $t{n}))", n + 1);
    format!("(component (type $t0 (tuple u8 u8)) {})", (0..count).map(double).collect::<String>())
}
