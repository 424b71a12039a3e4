//! Rewrites a core module.

use std::collections::BTreeSet;

use wasm_encoder::{Encode, SectionId};
use wasmparser::BinaryReader;

use crate::decode::decode;
use crate::emit::emit;
use crate::ir::{Body, Op};
use crate::layout::{Layout, Visibility};
use crate::origins::Origins;
use crate::runtime::Runtime;
use crate::sections::{self, HEADER, Items};
use crate::{Error, Limit, charges, checks, loops};

/// The names of the exported `realloc` functions that are charged for the size that they allocate.
pub(crate) type Allocators<'a> = BTreeSet<&'a str>;

/// The sections in the order in which they must appear.
const ORDER: [SectionId; 13] = {
    use SectionId::{
        Code, Data, DataCount, Element, Export, Function, Global, Import, Memory, Start, Table, Tag, Type,
    };
    [Type, Import, Function, Table, Memory, Tag, Global, Export, Start, Element, DataCount, Code, Data]
};

/// Prefixes of the custom sections that refer to positions in the code, and would be wrong after the rewrite.
const STALE_SECTIONS: [&str; 2] = [".debug_", "metadata.code."];

/// Rewrites a core module so that it counts its own fuel.
pub(crate) fn instrument(
    binary: &[u8],
    allocators: &Allocators<'_>,
    max_interval: u32,
    origins: &mut Origins,
) -> Result<Vec<u8>, Error> {
    let layout = Layout::read(binary)?;
    let allocators = find_allocators(&layout, allocators)?;
    if layout.bodies.is_empty() {
        return Ok(binary.to_vec());
    }
    let mut runtime = Runtime::new(layout.types(), max_interval)?;
    let mut bodies = (0..layout.bodies.len()).map(|index| decode(&layout, index)).collect::<Result<Vec<_>, _>>()?;
    allocators.into_iter().for_each(|function| charge_allocation(&mut bodies[function]));
    let code = code_section(bodies, &layout.visibility, &mut runtime, origins)?;
    assemble(binary, &code, &runtime)
}

/// Returns the positions of the named functions in the code section.
fn find_allocators(layout: &Layout<'_>, names: &Allocators<'_>) -> Result<BTreeSet<usize>, Error> {
    let exports = layout.exports.iter().filter(|(name, _)| names.contains(name));
    exports.map(|(_, index)| Ok(index.checked_sub(layout.imported).ok_or(Error::UnknownAllocator)? as usize)).collect()
}

/// Makes a `realloc` function charge its fourth parameter, the new size.
fn charge_allocation(body: &mut Body<'_>) {
    const GET_SIZE: &[u8] = &[0x20, 3];
    const DROP: &[u8] = &[0x1a];
    body.ops.splice(..0, [Op::free(GET_SIZE), Op::ChargeLength { is_64: false }, Op::free(DROP)]);
}

/// Returns the content of the new code section.
fn code_section(
    mut bodies: Vec<Body<'_>>,
    visibility: &[Visibility],
    runtime: &mut Runtime,
    origins: &mut Origins,
) -> Result<Vec<u8>, Error> {
    bodies.iter_mut().for_each(loops::reshape);
    let checks = checks::place(&mut bodies, visibility);
    let (mut prices, mut encoded) = (vec![0; bodies.len()], vec![Vec::new(); bodies.len()]);
    for function in checks.order {
        let (body, checks_on_entry) = (&bodies[function], checks.on_entry[function]);
        let mut charges = charges::place(body, &prices);
        // All callers of such a function are placed later, and add its first charge to their own.
        if !checks_on_entry && visibility[function] == Visibility::Direct {
            prices[function] = std::mem::take(&mut charges.entry);
        }
        encoded[function] = emit(body, &charges, checks_on_entry, runtime, origins)?;
    }
    Limit::BinarySize.check(encoded.iter().map(Vec::len).sum())?;
    let mut section = Vec::new();
    (encoded.len() + 1).encode(&mut section);
    encoded.iter().for_each(|function| function.as_slice().encode(&mut section));
    runtime.report_function().encode(&mut section);
    Ok(section)
}

/// Returns the module with a new code section and with the items of the runtime appended.
fn assemble(binary: &[u8], code: &[u8], runtime: &Runtime) -> Result<Vec<u8>, Error> {
    let rank = |id: u8| ORDER.iter().position(|known| *known as u8 == id);
    let additions = runtime.additions()?;
    let additions = [
        (SectionId::Type as u8, additions.types),
        (SectionId::Function as u8, additions.functions),
        (SectionId::Table as u8, additions.tables),
        (SectionId::Global as u8, additions.globals),
    ];
    let mut additions = additions.into_iter().peekable();
    let mut module = binary[..HEADER].to_vec();
    for section in sections::read(binary) {
        let section = section?;
        // Create the sections that the module lacks. All of them precede the code section.
        while let Some((id, items)) = additions.next_if(|(id, _)| rank(*id) < rank(section.id)) {
            sections::write(&mut module, id, &items.appended_to(Items::EMPTY_SECTION)?)?;
        }
        if let Some((id, items)) = additions.next_if(|(id, _)| *id == section.id) {
            sections::write(&mut module, id, &items.appended_to(section.content)?)?;
        } else if section.id == SectionId::Code as u8 {
            sections::write(&mut module, section.id, code)?;
        } else if section.id != SectionId::Custom as u8 || !is_stale(section.content)? {
            sections::write(&mut module, section.id, section.content)?;
        }
    }
    Ok(module)
}

fn is_stale(custom_section: &[u8]) -> Result<bool, Error> {
    let name = BinaryReader::new(custom_section, 0).read_unlimited_string()?;
    Ok(STALE_SECTIONS.iter().any(|prefix| name.starts_with(prefix)))
}
