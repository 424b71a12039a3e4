//! The index spaces of a module.

use wasm_encoder::ValType;
use wasmparser::{BinaryReader, ElementItems, SectionLimited, TypeRef};

use super::bulk::Bulk;
use super::{Result, Section, SplitError, sum};

/// The parts of a module's index spaces that bulk instructions depend on.
#[derive(Default)]
pub(super) struct IndexSpaces {
    pub(super) types: u32,
    pub(super) functions: u32,
    /// Index type of each memory.
    memories: Vec<ValType>,
    /// Index type and element type of each table.
    tables: Vec<(ValType, Option<ValType>)>,
    /// Length of each data segment, in bytes.
    data: Vec<usize>,
    /// Length of each element segment.
    elements: Vec<u32>,
}

impl IndexSpaces {
    pub(super) fn read(&mut self, id: u8, content: &[u8]) -> Result<()> {
        let reader = BinaryReader::new(content, 0);
        match id {
            Section::TYPES => {
                for group in SectionLimited::<wasmparser::RecGroup>::new(reader)? {
                    self.types = sum(self.types, group?.types().len())?;
                }
            }
            Section::IMPORTS => {
                for import in wasmparser::ImportSectionReader::new(reader)?.into_imports() {
                    match import?.ty {
                        TypeRef::Func(_) | TypeRef::FuncExact(_) => self.functions = sum(self.functions, 1)?,
                        TypeRef::Memory(memory) => self.memories.push(index_type(memory.memory64)),
                        TypeRef::Table(table) => self.add_table(&table),
                        TypeRef::Global(_) | TypeRef::Tag(_) => {}
                    }
                }
            }
            Section::FUNCTIONS => {
                let count = SectionLimited::<u32>::new(reader)?.count();
                self.functions = self.functions.checked_add(count).ok_or(SplitError::TooLarge)?;
            }
            Section::TABLES => {
                for table in wasmparser::TableSectionReader::new(reader)? {
                    self.add_table(&table?.ty);
                }
            }
            Section::MEMORIES => {
                for memory in wasmparser::MemorySectionReader::new(reader)? {
                    self.memories.push(index_type(memory?.memory64));
                }
            }
            Section::ELEMENTS => {
                for element in wasmparser::ElementSectionReader::new(reader)? {
                    self.elements.push(match element?.items {
                        ElementItems::Functions(items) => items.count(),
                        ElementItems::Expressions(_, items) => items.count(),
                    });
                }
            }
            Section::DATA => {
                for data in wasmparser::DataSectionReader::new(reader)? {
                    self.data.push(data?.data.len());
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn add_table(&mut self, table: &wasmparser::TableType) {
        self.tables.push((index_type(table.table64), reference(table.element_type)));
    }

    /// Returns an instruction's operand types: destination, source or value, and length. Returns `None` if it is
    /// invalid in this module, or its segment is too short to need splitting.
    pub(super) fn params(&self, bulk: Bulk, threshold: u32) -> Option<[ValType; 3]> {
        let memory = |index: u32| self.memories.get(index as usize).copied();
        let table = |index: u32| self.tables.get(index as usize).map(|table| table.0);
        let copied = |to, from| [to, from, if (to, from) == (ValType::I64, ValType::I64) { to } else { ValType::I32 }];
        Some(match bulk {
            Bulk::MemoryFill { mem } => [memory(mem)?, ValType::I32, memory(mem)?],
            Bulk::MemoryCopy { to, from } => copied(memory(to)?, memory(from)?),
            Bulk::MemoryInit { mem, data } => {
                self.data.get(data as usize).filter(|length| **length > threshold as usize)?;
                [memory(mem)?, ValType::I32, ValType::I32]
            }
            Bulk::TableFill { table: index } => {
                let (index, element) = *self.tables.get(index as usize)?;
                [index, element?, index]
            }
            Bulk::TableCopy { to, from } => copied(table(to)?, table(from)?),
            Bulk::TableInit { table: index, elem } => {
                self.elements.get(elem as usize).filter(|count| **count > threshold)?;
                [table(index)?, ValType::I32, ValType::I32]
            }
        })
    }
}

fn index_type(is_64: bool) -> ValType {
    if is_64 { ValType::I64 } else { ValType::I32 }
}

/// Converts a table's element type. Returns `None` for the types of proposals that the engine does not support.
fn reference(element: wasmparser::RefType) -> Option<ValType> {
    use wasm_encoder::AbstractHeapType as To;
    use wasmparser::{AbstractHeapType as From, HeapType, UnpackedIndex};
    let convert = |ty| match ty {
        From::Func => Some(To::Func),
        From::Extern => Some(To::Extern),
        From::Any => Some(To::Any),
        From::Eq => Some(To::Eq),
        From::Struct => Some(To::Struct),
        From::Array => Some(To::Array),
        From::I31 => Some(To::I31),
        From::Exn => Some(To::Exn),
        From::None => Some(To::None),
        From::NoFunc => Some(To::NoFunc),
        From::NoExtern => Some(To::NoExtern),
        From::NoExn => Some(To::NoExn),
        From::Cont | From::NoCont => None,
    };
    let heap_type = match element.heap_type() {
        HeapType::Abstract { shared: false, ty } => {
            wasm_encoder::HeapType::Abstract { shared: false, ty: convert(ty)? }
        }
        HeapType::Concrete(UnpackedIndex::Module(index)) => wasm_encoder::HeapType::Concrete(index),
        _ => return None,
    };
    Some(ValType::Ref(wasm_encoder::RefType { nullable: element.is_nullable(), heap_type }))
}
