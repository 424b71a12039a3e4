//! Reads and rewrites the ELF file in which wasmtime stores compiled code.

use std::collections::BTreeMap;
use std::ops::Range;

use object::elf::{FileHeader64, SectionHeader64};
use object::read::elf::{FileHeader as _, SectionHeader as _};
use object::{LittleEndian as LE, bytes_of};
use wasmtime_environ::component::ComponentArtifacts;
use wasmtime_environ::obj::{
    EF_WASMTIME_COMPONENT, EF_WASMTIME_PULLEY32, ELF_WASMTIME_EXCEPTIONS, ELF_WASMTIME_INFO, ELF_WASMTIME_TRAPS,
    SH_WASMTIME_NOT_EXECUTED,
};
use wasmtime_environ::{
    BuiltinFunctionIndex, CompiledFunctionsTable, CompiledModuleInfo, FuncKey, Module, ModuleTypes,
    TrapEncodingBuilder, TrapInformation, WasmCompositeInnerType, WasmFuncType, WasmValType,
};
use wasmtime_internal_unwinder::ExceptionTable;

use crate::registers::{Counts, Parts, Reg};
use crate::{Cpu, Error};

/// The flag of the ELF header for code that only Armv7 can run. `husk-engine` checks it on other 32-bit machines.
const EF_HUSK_ARMV7: u32 = 1 << 16;
const PAGE: u64 = 4096;
/// The registers that can carry arguments or results. Any further ones are on the stack.
const CONVENTION: Counts = Counts { integers: 15, floats: 16 };
/// No function of the runtime has more arguments.
const BUILTIN_ARGUMENTS: Counts = Counts { integers: 8, floats: 0 };

const MALFORMED: Error = Error::Unexpected("it is not in the format of this wasmtime");

/// The registers that a call uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Signature {
    pub(crate) arguments: Parts,
    pub(crate) results: Parts,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A function of the guest.
    Wasm(Signature),
    /// A way into the host, with a known signature.
    Host(Signature),
    /// A way into the host, or a function with arguments on the stack.
    Other,
    /// The runtime's `memmove`, whose arguments have been checked.
    MemoryCopy,
    /// The runtime's `memset`.
    MemoryFill,
}

pub(crate) struct Function {
    pub(crate) start: u32,
    pub(crate) end: u32,
    pub(crate) kind: Kind,
}

impl Function {
    pub(crate) fn is_wasm(&self) -> bool {
        matches!(self.kind, Kind::Wasm(_))
    }
}

pub(crate) struct Artifact<'a> {
    file: &'a [u8],
    pub(crate) text: &'a [u8],
    /// By their starts.
    pub(crate) functions: BTreeMap<u32, Function>,
    /// The union of all signatures, which covers a call whose target is unknown.
    pub(crate) any: Signature,
    /// Whether any signature has a vector.
    pub(crate) passes_vectors: bool,
    /// Whether the code is preempted by epochs.
    pub(crate) polls_epoch: bool,
    /// The codes of the traps, by their offsets.
    pub(crate) traps: BTreeMap<u32, u8>,
    exceptions: ExceptionTable<'a>,
}

impl<'a> Artifact<'a> {
    pub(crate) fn parse(file: &'a [u8]) -> Result<Self, Error> {
        let flags = FileHeader64::<LE>::parse(file).map_err(|_| MALFORMED)?.e_flags(LE);
        if flags & EF_WASMTIME_PULLEY32 == 0 {
            return Err(Error::Unexpected("it is not for pulley32"));
        }

        let traps = wasmtime_environ::iterate_traps(section(file, ELF_WASMTIME_TRAPS)?).ok_or(MALFORMED)?;
        let mut artifact = Self {
            file,
            text: section(file, ".text")?,
            functions: BTreeMap::new(),
            any: Signature { arguments: BUILTIN_ARGUMENTS.parts(), results: Reg::x(0).both() },
            passes_vectors: false,
            polls_epoch: false,
            traps: traps.map(|(at, code)| (at, code.as_u8())).collect(),
            exceptions: ExceptionTable::parse(section(file, ELF_WASMTIME_EXCEPTIONS)?).map_err(|_| MALFORMED)?,
        };

        let info = section(file, ELF_WASMTIME_INFO)?;
        if flags & EF_WASMTIME_COMPONENT != 0 {
            let all: ComponentArtifacts = postcard::from_bytes(info).map_err(|_| MALFORMED)?;
            let modules = Vec::from_iter(all.static_modules.values().map(|info| &info.module));
            artifact.add_functions(&all.table, &modules, all.types.module_types())?;
        } else {
            let (info, table, types): (CompiledModuleInfo, _, _) = postcard::from_bytes(info).map_err(|_| MALFORMED)?;
            artifact.add_functions(&table, &[&info.module], &types)?;
        }
        Ok(artifact)
    }

    fn add_functions(
        &mut self,
        table: &CompiledFunctionsTable,
        modules: &[&Module],
        types: &ModuleTypes,
    ) -> Result<(), Error> {
        let mut add = |key, kind| {
            let Some(place) = table.func_loc(key) else { return };
            self.functions.insert(place.start, Function { start: place.start, end: place.start + place.length, kind });
        };

        for (index, sub_type) in types.wasm_types() {
            let WasmCompositeInnerType::Func(function) = &sub_type.composite_type.inner else { continue };
            let known = signature(function);
            self.passes_vectors |= [function.params(), function.results()].concat().contains(&WasmValType::V128);
            self.any.arguments |= known.map_or(CONVENTION.parts(), |it| it.arguments);
            self.any.results |= known.map_or(CONVENTION.parts(), |it| it.results);
            add(FuncKey::WasmToArrayTrampoline(index), known.map_or(Kind::Other, Kind::Host));
        }

        for module in modules {
            for (index, function) in module.functions.iter() {
                let Some(defined) = module.defined_func_index(index) else { continue };
                let sub_type = types.get(function.signature.unwrap_module_type_index()).ok_or(MALFORMED)?;
                let kind = signature(sub_type.unwrap_func()).map_or(Kind::Other, Kind::Wasm);
                add(FuncKey::DefinedWasmFunction(module.module_index, defined), kind);
            }
        }

        let refuel = Signature { arguments: Reg::x(0).value(32), results: Reg::x(0).value(32) };
        add(FuncKey::WasmToBuiltinTrampoline(BuiltinFunctionIndex::out_of_gas()), Kind::Host(refuel));
        add(FuncKey::WasmToBuiltinTrampoline(BuiltinFunctionIndex::memory_copy()), Kind::MemoryCopy);
        add(FuncKey::WasmToBuiltinTrampoline(BuiltinFunctionIndex::memory_fill()), Kind::MemoryFill);

        // Only the functions of the runtime that the code calls have a trampoline.
        self.polls_epoch =
            table.func_loc(FuncKey::WasmToBuiltinTrampoline(BuiltinFunctionIndex::new_epoch())).is_some();
        Ok(())
    }

    pub(crate) fn bytes(&self, range: Range<u32>) -> &'a [u8] {
        &self.text[range.start as usize..range.end as usize]
    }

    /// Returns whether the call that returns to this offset catches exceptions.
    pub(crate) fn has_handler(&self, at: u32) -> bool {
        self.exceptions.lookup_pc(at).1.next().is_some()
    }

    /// Returns the file with another text and other traps.
    pub(crate) fn rewrite(&self, cpu: Cpu, text: &[u8], traps: &BTreeMap<u32, u8>) -> Result<Vec<u8>, Error> {
        let traps = encode_traps(traps, text.len())?;
        let mut header = *FileHeader64::<LE>::parse(self.file).map_err(|_| MALFORMED)?;
        let table = header.sections(LE, self.file).map_err(|_| MALFORMED)?;

        let mut file = vec![0; size_of_val(&header)];
        let mut sections: Vec<SectionHeader64<LE>> = table.iter().copied().collect();
        for section in sections.iter_mut().skip(1) {
            let name = table.section_name(LE, section).map_err(|_| MALFORMED)?;
            let content = match name {
                b".text" => text,
                _ if name == ELF_WASMTIME_TRAPS.as_bytes() => &traps,
                _ => section.data(LE, self.file).map_err(|_| MALFORMED)?,
            };

            // Linux makes whole pages executable. A microcontroller can execute all of its flash anyway.
            let is_mapped = name == b".text" && cpu == Cpu::Armv7;
            if is_mapped {
                section.sh_flags.set(LE, section.sh_flags(LE) & !SH_WASMTIME_NOT_EXECUTED);
            }
            if name == b".text" {
                section.sh_addralign.set(LE, if is_mapped { PAGE } else { 8 });
            }

            pad(&mut file, section.sh_addralign(LE));
            section.sh_offset.set(LE, file.len() as u64);
            section.sh_size.set(LE, content.len() as u64);
            file.extend(content);
            pad(&mut file, if is_mapped { PAGE } else { 1 });
        }

        pad(&mut file, 8);
        header.e_shoff.set(LE, file.len() as u64);
        header.e_flags.set(LE, header.e_flags(LE) | if cpu == Cpu::Armv7 { EF_HUSK_ARMV7 } else { 0 });
        file[..size_of_val(&header)].copy_from_slice(bytes_of(&header));
        file.extend(sections.iter().flat_map(bytes_of));
        Ok(file)
    }
}

fn pad(file: &mut Vec<u8>, alignment: u64) {
    file.resize(file.len().next_multiple_of(alignment.max(1) as usize), 0);
}

pub(crate) fn section<'a>(file: &'a [u8], name: &str) -> Result<&'a [u8], Error> {
    let table = FileHeader64::<LE>::parse(file).and_then(|header| header.sections(LE, file)).map_err(|_| MALFORMED)?;
    let (_, section) = table.section_by_name(LE, name.as_bytes()).ok_or(MALFORMED)?;
    section.data(LE, file).map_err(|_| MALFORMED)
}

/// Returns the registers of a function type, unless some values are on the stack.
fn signature(function: &WasmFuncType) -> Option<Signature> {
    // The contexts of the callee and of the caller come first.
    let contexts = [WasmValType::I32; 2];
    let arguments = assign(contexts.iter().chain(function.params()))?;
    Some(Signature { arguments, results: assign(function.results().iter())? })
}

fn assign<'a>(values: impl Iterator<Item = &'a WasmValType>) -> Option<Parts> {
    let mut integers = (0..CONVENTION.integers).map(Reg::x);
    let mut floats = (0..CONVENTION.floats).map(Reg::f);
    let mut parts = Parts::default();

    for value in values {
        parts |= match value {
            WasmValType::I32 | WasmValType::Ref(_) => integers.next()?.value(32),
            WasmValType::I64 => integers.next()?.value(64),
            WasmValType::F32 => floats.next()?.value(32),
            WasmValType::F64 => floats.next()?.value(64),
            WasmValType::V128 => return None,
        };
    }
    Some(parts)
}

fn encode_traps(traps: &BTreeMap<u32, u8>, text_length: usize) -> Result<Vec<u8>, Error> {
    use wasmtime_environ::object::write::Object;
    use wasmtime_environ::object::{Architecture, BinaryFormat, Endianness};

    let describe = |(at, code): (&u32, &u8)| {
        Some(TrapInformation { code_offset: *at, trap_code: wasmtime_environ::CompiledTrap::from_u8(*code)? })
    };
    let mut builder = TrapEncodingBuilder::default();
    builder.push(0..text_length as u64, &traps.iter().map(describe).collect::<Option<Vec<_>>>().ok_or(MALFORMED)?);

    // The builder hands over its result only as a section.
    let mut object = Object::new(BinaryFormat::Elf, Architecture::Riscv64, Endianness::Little);
    builder.append_to(&mut object);
    Ok(section(&object.write().map_err(|_| MALFORMED)?, ELF_WASMTIME_TRAPS)?.to_vec())
}
