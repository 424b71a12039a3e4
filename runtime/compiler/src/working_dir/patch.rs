//! Rewrites a module or component so that its wasi-libc starts in the container's working directory.
//!
//! The patch adds no imports. Without a working directory it changes no behaviour. A binary that is not patched gets
//! an export too, which distinguishes its code from the code that release 1 has compiled.

use wasm_encoder::{ConstExpr, Encode, ExportKind, GlobalType, InstructionSink, SectionId, ValType};
use wasmparser::{BinaryReader, ExportSectionReader, Validator, WasmFeatures};

use super::analysis::{Module, Plan};
use super::{PATCHED, UNPATCHED, USES_PWD, functions};
use crate::binary::is_component;

/// Maximum nesting depth of components that is searched.
const MAX_NESTING: usize = 8;
/// Maximum number of sections in a module or component that is patched.
const MAX_SECTIONS: usize = 1 << 16;
const HEADER: usize = 8;

/// The sections of a component that the patch uses.
const CORE_MODULE: u8 = 1;
const COMPONENT: u8 = 4;
const COMPONENT_EXPORTS: u8 = 11;

/// The encoded types `()` → `()` and `(i32)` → `i32`.
const TYPES: [u8; 8] = [0x60, 0, 0, 0x60, 1, 0x7f, 1, 0x7f];

/// A section's ID and content.
type Section<'a> = (u8, std::borrow::Cow<'a, [u8]>);

/// Returns the binary with its markers and, if possible, the patch. Returns `None` only for a binary that cannot run.
pub(crate) fn apply(binary: &[u8]) -> Option<Vec<u8>> {
    let patched = if is_component(binary) { patch_component(binary, 0) } else { patch_module(binary, true) };
    let marked = match patched {
        // An invalid module could refer to the added functions and become valid.
        Some(patched) => Validator::new_with_features(WasmFeatures::all()).validate_all(binary).ok().map(|_| patched),
        None => with_marker(binary, UNPATCHED),
    }?;

    let usage = crate::preopens::analysis::usage(binary).marker();
    usage.and_then(|name| with_marker(&marked, &name)).or(Some(marked))
}

/// Returns a module or component with an additional export of this name.
fn with_marker(binary: &[u8], name: &str) -> Option<Vec<u8>> {
    let mut sections = split_sections(binary)?;
    if is_component(binary) {
        mark_component(&mut sections, name);
    } else {
        // The module need not have a memory, but it has an entry point.
        let (_, exports) = sections.iter().find(|(id, _)| *id == SectionId::Export as u8)?;
        let exports = ExportSectionReader::new(BinaryReader::new(exports, 0)).ok()?;
        let start = exports.into_iter().map_while(Result::ok).find(|export| export.name == "_start")?;
        let index = (start.kind == wasmparser::ExternalKind::Func).then_some(start.index)?;
        mark(&mut sections, name, ExportKind::Func, index)?;
    }
    Some(join_sections(binary, &sections))
}

fn patch_component(binary: &[u8], depth: usize) -> Option<Vec<u8>> {
    let mut sections = split_sections(binary).filter(|_| depth <= MAX_NESTING)?;
    let mut is_patched = false;
    for (id, content) in &mut sections {
        let patched = match *id {
            CORE_MODULE => patch_module(content, false),
            COMPONENT => patch_component(content, depth + 1),
            _ => None,
        };
        if let Some(patched) = patched {
            (*content, is_patched) = (patched.into(), true);
        }
    }
    if depth == 0 {
        mark_component(&mut sections, PATCHED);
    }
    is_patched.then(|| join_sections(binary, &sections))
}

/// Adds an empty core module to a component, and exports it under `name`.
fn mark_component(sections: &mut Vec<Section<'_>>, name: &str) {
    let mut export = vec![1, 0];
    name.encode(&mut export);
    export.extend([0x00, 0x11]);
    let index = sections.iter().filter(|(id, _)| *id == CORE_MODULE).count();
    index.encode(&mut export);
    export.push(0);
    sections.extend([(CORE_MODULE, wasm_encoder::Module::new().finish().into()), (COMPONENT_EXPORTS, export.into())]);
}

/// Patches a core module. With `is_outermost`, it also gets the export that marks it.
fn patch_module(binary: &[u8], is_outermost: bool) -> Option<Vec<u8>> {
    let module = Module::parse(binary).ok().filter(|_| !is_component(binary))?;
    let mut sections = split_sections(binary)?;
    if module.is_go {
        mark(&mut sections, USES_PWD, ExportKind::Memory, 0).filter(|()| is_outermost)?;
        return Some(join_sections(binary, &sections));
    }
    let plan = module.plan().ok()??;
    let (types, page) = (module.types.len(), module.globals.len() as u32);
    append(&mut sections, SectionId::Type, 2, &TYPES)?;
    let mut function_types = Vec::new();
    [types, types + 1].iter().for_each(|ty| ty.encode(&mut function_types));
    append(&mut sections, SectionId::Function, 2, &function_types)?;
    let mut global = Vec::new();
    GlobalType { val_type: ValType::I32, mutable: true, shared: false }.encode(&mut global);
    ConstExpr::i32_const(functions::UNINITIALIZED).encode(&mut global);
    append(&mut sections, SectionId::Global, 1, &global)?;
    sections.iter_mut().find(|(id, _)| *id == SectionId::Code as u8)?.1 = code(binary, &module, &plan, page)?.into();
    if is_outermost {
        mark(&mut sections, PATCHED, ExportKind::Memory, 0)?;
    }
    Some(join_sections(binary, &sections))
}

/// Returns the code section with the added functions, and with calls to them at the start of libc's functions.
fn code(binary: &[u8], module: &Module<'_>, plan: &Plan, page: u32) -> Option<Vec<u8>> {
    let initialize = module.imported_functions.checked_add(module.bodies.len() as u32)?;
    let mut code = Vec::new();
    (module.bodies.len() + 2).encode(&mut code);
    for (function, body) in (module.imported_functions..).zip(&module.bodies) {
        let (range, first_instruction) = (body.range(), body.get_operators_reader().ok()?.original_position());
        let mut bytes = binary[range.start..first_instruction].to_vec();
        if plan.resolvers.contains(&function) {
            InstructionSink::new(&mut bytes).local_get(0).call(initialize + 1).local_set(0);
        } else if plan.readers.contains(&function) {
            InstructionSink::new(&mut bytes).call(initialize);
        }
        bytes.extend(&binary[first_instruction..range.end]);
        bytes.as_slice().encode(&mut code);
    }
    functions::initialize(plan, page).encode(&mut code);
    functions::make_absolute(initialize, page).encode(&mut code);
    Some(code)
}

/// Exports an item of a module under an additional name.
fn mark(sections: &mut [Section<'_>], name: &str, kind: ExportKind, index: u32) -> Option<()> {
    let mut export = Vec::new();
    name.encode(&mut export);
    kind.encode(&mut export);
    index.encode(&mut export);
    append(sections, SectionId::Export, 1, &export)
}

/// Appends `count` encoded items to a section. Returns `None` if the module lacks the section.
fn append(sections: &mut [Section<'_>], id: SectionId, count: u32, items: &[u8]) -> Option<()> {
    let (_, content) = sections.iter_mut().find(|(known, _)| *known == id as u8)?;
    let mut reader = BinaryReader::new(content, 0);
    let mut extended = Vec::new();
    reader.read_var_u32().ok()?.checked_add(count)?.encode(&mut extended);
    extended.extend(&content[reader.original_position()..]);
    extended.extend(items);
    *content = extended.into();
    Some(())
}

fn split_sections(binary: &[u8]) -> Option<Vec<Section<'_>>> {
    let mut reader = BinaryReader::new(binary, 0);
    reader.read_bytes(HEADER).ok()?;
    let mut sections = Vec::new();
    while !reader.eof() {
        let id = reader.read_u8().ok().filter(|_| sections.len() < MAX_SECTIONS)?;
        sections.push((id, binary[reader.read_reader().ok()?.range()].into()));
    }
    Some(sections)
}

fn join_sections(original: &[u8], sections: &[Section<'_>]) -> Vec<u8> {
    let mut binary = original[..HEADER].to_vec();
    for (id, content) in sections {
        binary.push(*id);
        content[..].encode(&mut binary);
    }
    binary
}
