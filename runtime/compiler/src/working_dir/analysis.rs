//! Recognition of wasi-libc's path handling in a module, which usually has no symbols.
//!
//! wasi-libc has three relevant parts, and the linker omits those that a program does not use:
//!
//! * `__wasilibc_find_abspath` maps a path to a preopen. It is recognized by its signature and its constants.
//! * `__wasilibc_cwd` points to the working directory. It is a word of the data that points to `"/"`, and is read by
//!   `getcwd` or by the next part.
//! * `__wasilibc_find_relpath_alloc` prepends the working directory to a relative path. It is linked with `chdir`.

use std::collections::{BTreeMap, BTreeSet};

use wasmparser::{
    CompositeInnerType, ConstExpr, DataKind, ExternalKind, FunctionBody, MemoryType, Operator, Parser, Payload, Result,
    TypeRef, ValType,
};

const ENOENT: i32 = 44;
const ENOMEM: i32 = 48;
const ENOTDIR: i32 = 54;
const ERANGE: i32 = 68;
const DOT: i32 = b'.' as i32;
const SLASH: i32 = b'/' as i32;
/// Maximum number of instructions of `getcwd`, which has about 45.
const MAX_GETCWD: usize = 80;
/// Maximum number of instructions of `__wasilibc_find_abspath`, which has about 190.
const MAX_FIND_ABSPATH: usize = 400;
/// Maximum number of instructions of `chdir` and `__wasilibc_find_relpath_alloc`, which have 160 to 230.
const MAX_PREPEND: usize = 400;
/// A message of TinyGo's runtime, whose heap would take over any page that the patch adds.
const TINYGO: &[u8] = b"panic: runtime error";

/// The imports through which a module reads its preopens.
#[derive(Clone, Copy)]
pub(super) enum Preopens {
    Preview1 { get: u32, name: u32 },
    Preview2 { get_directories: u32 },
}

/// The address of `__wasilibc_cwd`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Variable {
    Constant(i32),
    /// The address is in this imported global, as in a shared library.
    Global(u32),
}

/// The changes that give a module a working directory.
pub(super) struct Plan {
    pub(super) preopens: Preopens,
    pub(super) variable: Option<Variable>,
    /// The functions that read the variable, which must be set before they run.
    pub(super) readers: BTreeSet<u32>,
    /// The functions whose first parameter is a path that must be made absolute.
    pub(super) resolvers: BTreeSet<u32>,
}

/// The parts of a core module that the patch depends on.
#[derive(Default)]
pub(super) struct Module<'a> {
    /// The number of parameters of each type that maps `i32`s to one `i32`.
    pub(super) types: Vec<Option<usize>>,
    pub(super) imported_functions: u32,
    /// The initial value of each global, if it is a constant `i32`.
    pub(super) globals: Vec<Option<i32>>,
    pub(super) bodies: Vec<FunctionBody<'a>>,
    pub(super) is_go: bool,
    function_types: Vec<u32>,
    imports: BTreeMap<&'a str, u32>,
    exports: BTreeMap<&'a str, u32>,
    imported_variable: Option<u32>,
    memories: Vec<MemoryType>,
    data: BTreeMap<u32, &'a [u8]>,
}

/// The features of a function body.
#[derive(Default)]
struct Summary {
    instructions: usize,
    loops: usize,
    /// Number of bytes that are loaded and compared with a slash.
    slash_tests: usize,
    /// The constants from -128 to 127.
    constants: BTreeSet<i8>,
    /// Whether `ENOMEM` is stored as a whole word, as in `errno`. The digit `'0'` has the same value, but is a byte.
    sets_enomem: bool,
    refers_to_dot: bool,
    /// The variables that are read and may be `__wasilibc_cwd`.
    variables: BTreeSet<Variable>,
}

impl Summary {
    fn has(&self, constant: i32) -> bool {
        self.constants.contains(&(constant as i8))
    }

    /// Returns whether a function with this number of parameters is `getcwd`.
    fn is_getcwd(&self, parameters: Option<usize>) -> bool {
        parameters == Some(2) && self.sets_enomem && self.has(ERANGE) && self.instructions <= MAX_GETCWD
    }

    /// Returns whether a function with this number of parameters is `chdir` or `__wasilibc_find_relpath_alloc`.
    fn prepends_cwd(&self, parameters: Option<usize>) -> bool {
        let has_own_error = match parameters {
            Some(1) => self.has(ENOTDIR),
            Some(5) => self.has(ERANGE),
            _ => false,
        };
        let has_shape = has_own_error && self.sets_enomem && self.has(-1) && self.instructions <= MAX_PREPEND;
        has_shape && self.has(SLASH) && (self.has(DOT) || self.has(-DOT))
    }

    fn finds_preopen(&self) -> bool {
        let has_shape = self.slash_tests >= 2 && self.loops >= 3 && self.instructions <= MAX_FIND_ABSPATH;
        has_shape && self.refers_to_dot && self.has(ENOENT) && self.has(-1)
    }
}

impl<'a> Module<'a> {
    pub(super) fn parse(binary: &'a [u8]) -> Result<Self> {
        let mut module = Self::default();
        for payload in Parser::new(0).parse_all(binary) {
            module.read(payload?)?;
        }
        Ok(module)
    }

    fn read(&mut self, payload: Payload<'a>) -> Result<()> {
        match payload {
            Payload::TypeSection(groups) => {
                for group in groups {
                    self.types.extend(group?.types().map(|ty| match &ty.composite_type.inner {
                        CompositeInnerType::Func(ty) if ty.results() == [ValType::I32] => {
                            ty.params().iter().all(|param| *param == ValType::I32).then_some(ty.params().len())
                        }
                        _ => None,
                    }));
                }
            }
            Payload::ImportSection(imports) => {
                for import in imports.into_imports() {
                    let import = import?;
                    match import.ty {
                        TypeRef::Func(_) | TypeRef::FuncExact(_) => {
                            if import.module.starts_with("wasi") {
                                self.imports.insert(import.name, self.imported_functions);
                            }
                            self.imported_functions += 1;
                        }
                        TypeRef::Global(_) => {
                            if (import.module, import.name) == ("GOT.mem", "__wasilibc_cwd") {
                                self.imported_variable = Some(self.globals.len() as u32);
                            }
                            self.globals.push(None);
                        }
                        TypeRef::Memory(memory) => self.memories.push(memory),
                        TypeRef::Table(_) | TypeRef::Tag(_) => {}
                    }
                }
            }
            Payload::FunctionSection(types) => self.function_types = types.into_iter().collect::<Result<_>>()?,
            Payload::MemorySection(memories) => self.memories.extend(memories.into_iter().flatten()),
            Payload::GlobalSection(globals) => {
                self.globals.extend(globals.into_iter().flatten().map(|global| constant(&global.init_expr)));
            }
            Payload::ExportSection(exports) => {
                let functions = exports.into_iter().flatten().filter(|export| export.kind == ExternalKind::Func);
                self.exports = functions.map(|export| (export.name, export.index)).collect();
            }
            Payload::DataSection(segments) => {
                for segment in segments.into_iter().flatten() {
                    if let DataKind::Active { offset_expr, .. } = &segment.kind {
                        self.data.extend(constant(offset_expr).map(|offset| (offset as u32, segment.data)));
                    }
                }
            }
            Payload::CodeSectionEntry(body) => self.bodies.push(body),
            Payload::CustomSection(section) => {
                let names_go = section.name() == "producers" && contains(section.data(), b"Go cmd/compile");
                self.is_go |= names_go || section.name() == "go:buildid";
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the changes that the module needs, or `None` if it has no recognizable wasi-libc.
    pub(super) fn plan(&self) -> Result<Option<Plan>> {
        let import = |name| self.imports.get(name).copied();
        let preopens = match (import("fd_prestat_get").zip(import("fd_prestat_dir_name")), import("get-directories")) {
            (Some((get, name)), _) => Preopens::Preview1 { get, name },
            (None, Some(get_directories)) => Preopens::Preview2 { get_directories },
            (None, None) => return Ok(None),
        };
        let can_grow =
            matches!(self.memories[..], [memory] if !memory.memory64 && memory.maximum != Some(memory.initial));
        if !can_grow || (self.exports.contains_key("malloc") && self.data.values().any(|data| contains(data, TINYGO))) {
            return Ok(None);
        }
        let (mut readers, mut resolvers) = (BTreeMap::<_, BTreeSet<_>>::new(), BTreeSet::new());
        // The variables that libc reads, and whether it prepends them to paths.
        let mut confirmed = BTreeMap::new();
        for ((function, body), ty) in (self.imported_functions..).zip(&self.bodies).zip(&self.function_types) {
            let (summary, parameters) = (self.summarize(body)?, self.types.get(*ty as usize).copied().flatten());
            for variable in &summary.variables {
                readers.entry(*variable).or_default().insert(function);
                if summary.prepends_cwd(parameters) || summary.is_getcwd(parameters) {
                    *confirmed.entry(*variable).or_default() |= summary.prepends_cwd(parameters);
                }
            }
            // The function has four parameters where it is inlined into `__wasilibc_find_relpath`.
            if summary.finds_preopen() && matches!(parameters, Some(3 | 4)) {
                resolvers.insert(function);
            }
        }
        let (variable, is_prepended) = match Vec::from_iter(confirmed)[..] {
            [] => (None, false),
            [(variable, is_prepended)] => (Some(variable), is_prepended),
            _ => return Ok(None),
        };
        if is_prepended {
            resolvers.clear();
        } else if resolvers.is_empty() {
            return Ok(None);
        }
        let mut readers = variable.and_then(|variable| readers.remove(&variable)).unwrap_or_default();
        // In a shared library, `getcwd` addresses the variable directly.
        readers.extend(self.exports.get("getcwd"));
        Ok(Some(Plan { preopens, variable, readers, resolvers }))
    }

    fn summarize(&self, body: &FunctionBody<'_>) -> Result<Summary> {
        let mut summary = Summary::default();
        // The two topmost values of the stack, as far as they are known.
        let (mut below, mut top, mut follows_byte_load) = (None, None::<i32>, false);
        let mut operators = body.get_operators_reader()?;
        while !operators.eof() {
            let operator = operators.read()?;
            summary.instructions += 1;
            summary.sets_enomem |= top == Some(ENOMEM) && matches!(operator, Operator::I32Store { .. });
            (below, top) = match operator {
                Operator::I32Const { value } => {
                    summary.constants.extend(i8::try_from(value).ok());
                    summary.slash_tests += usize::from(follows_byte_load && value == SLASH);
                    summary.refers_to_dot |= summary.instructions <= MAX_FIND_ABSPATH && self.bytes(value) == *b".\0";
                    (top, Some(value))
                }
                Operator::GlobalGet { global_index } => {
                    if self.imported_variable == Some(global_index) {
                        summary.variables.insert(Variable::Global(global_index));
                    }
                    (top, self.globals.get(global_index as usize).copied().flatten())
                }
                Operator::I32Add => (None, below.zip(top).map(|(left, right): (i32, _)| left.wrapping_add(right))),
                Operator::I32Load { memarg } => {
                    let address = top.map(|base| base.wrapping_add(memarg.offset as i32));
                    let address = address.filter(|at| self.bytes(i32::from_le_bytes(self.bytes(*at))) == *b"/\0");
                    summary.variables.extend(address.map(Variable::Constant));
                    (None, None)
                }
                _ => (None, None),
            };
            summary.loops += usize::from(matches!(operator, Operator::Loop { .. }));
            follows_byte_load = matches!(operator, Operator::I32Load8U { .. })
                || (follows_byte_load && matches!(operator, Operator::LocalTee { .. }));
        }
        Ok(summary)
    }

    /// Returns bytes of the initial memory.
    fn bytes<const N: usize>(&self, address: i32) -> [u8; N] {
        std::array::from_fn(|n| {
            let address = (address as u32).wrapping_add(n as u32);
            let segment = self.data.range(..=address).next_back();
            segment.and_then(|(start, data)| data.get((address - start) as usize)).copied().unwrap_or(0)
        })
    }
}

fn constant(expression: &ConstExpr<'_>) -> Option<i32> {
    match expression.get_operators_reader().read() {
        Ok(Operator::I32Const { value }) => Some(value),
        _ => None,
    }
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}
