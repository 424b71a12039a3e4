//! The globals, the table and the function that are appended to a module.

use std::collections::HashMap;

use wasm_encoder::{
    BlockType, ConstExpr, Encode, Function, GlobalType, HeapType, InstructionSink, RefType, TableType, ValType,
};
use wasmparser::types::TypesRef;

use crate::sections::Items;
use crate::{Error, Limit};

/// Maximum fuel that a core instance consumes before it is due to report. The report is made at the next check.
pub const MAX_REPORT_INTERVAL: u32 = 200_000;
/// Fuel after which the first report is due. Starting small keeps small budgets accurate.
const FIRST_INTERVAL: i64 = 256;
/// The interval grows by the reported fuel, shifted right by this many bits.
const GROWTH_SHIFT: i64 = 5;
/// Maximum fuel in one report, which must fit into a 32-bit `usize`.
const MAX_REPORT: i64 = 1 << 30;

/// The encoding of a function type without parameters and results.
const REPORT_TYPE: [u8; 3] = [0x60, 0, 0];

/// The indices of the appended items. All are beyond the index spaces of the original module.
pub(crate) struct Runtime {
    /// The `i64` global with the fuel that remains until the next report. A report is due when it is negative.
    pub(crate) counter: u32,
    /// The function that reports the consumed fuel and refills the counter.
    pub(crate) report: u32,
    report_type: u32,
    /// The `i64` global with the value to which the counter was last set.
    interval: u32,
    max_interval: u32,
    table: u32,
    /// The types of the further globals, which hold locals during a report.
    slots: Vec<ValType>,
    /// The indices of those globals, by type.
    slots_by_type: HashMap<ValType, Vec<u32>>,
}

/// The items to append to each section.
#[derive(Default)]
pub(crate) struct Additions {
    pub(crate) types: Items,
    pub(crate) functions: Items,
    pub(crate) tables: Items,
    pub(crate) globals: Items,
}

impl Runtime {
    pub(crate) fn new(types: TypesRef<'_>, max_interval: u32) -> Result<Self, Error> {
        Limit::Types.check(types.core_type_count_in_module() as usize + 1)?;
        Limit::Functions.check(types.function_count() as usize + 1)?;
        Limit::Tables.check(types.table_count() as usize + 1)?;
        Ok(Self {
            counter: types.global_count(),
            report: types.function_count(),
            report_type: types.core_type_count_in_module(),
            interval: types.global_count() + 1,
            max_interval,
            table: types.table_count(),
            slots: Vec::new(),
            slots_by_type: HashMap::new(),
        })
    }

    /// Returns a different global for each of the types. All functions share them, because no guest code runs during a
    /// report.
    pub(crate) fn slots(&mut self, types: impl Iterator<Item = ValType>) -> Vec<u32> {
        let mut used = HashMap::<ValType, usize>::new();
        let slot = |ty| {
            let (slots, used) = (self.slots_by_type.entry(ty).or_default(), used.entry(ty).or_default());
            if *used == slots.len() {
                slots.push(self.interval + 1 + self.slots.len() as u32);
                self.slots.push(ty);
            }
            *used += 1;
            slots[*used - 1]
        };
        types.map(slot).collect()
    }

    /// Returns the declarations of the appended items.
    pub(crate) fn additions(&self) -> Result<Additions, Error> {
        Limit::Globals.check(self.interval as usize + 1 + self.slots.len())?;
        let mut additions = Additions::default();
        additions.types.push().extend(REPORT_TYPE);
        self.report_type.encode(additions.functions.push());
        TableType { element_type: RefType::FUNCREF, table64: false, minimum: 0, maximum: Some(0), shared: false }
            .encode(additions.tables.push());
        for &val_type in [ValType::I64; 2].iter().chain(&self.slots) {
            let global = additions.globals.push();
            GlobalType { val_type, mutable: true, shared: false }.encode(global);
            match val_type {
                ValType::I64 => ConstExpr::i64_const(FIRST_INTERVAL),
                ValType::I32 => ConstExpr::i32_const(0),
                ValType::F32 => ConstExpr::f32_const(0.0.into()),
                ValType::F64 => ConstExpr::f64_const(0.0.into()),
                _ => ConstExpr::v128_const(0),
            }
            .encode(global);
        }
        Ok(additions)
    }

    /// Returns the body of the function [`report`](Self::report).
    pub(crate) fn report_function(&self) -> Function {
        let (consumed, scratch) = (0, 1);
        let mut function = Function::new([(2, ValType::I64)]);
        let code = &mut function.instructions();
        code.global_get(self.interval).global_get(self.counter).i64_sub().local_set(consumed);

        code.global_get(self.interval).local_get(consumed).i64_const(GROWTH_SHIFT).i64_shr_u().i64_add();
        code.local_set(scratch);
        push_minimum(code, scratch, self.max_interval.into());
        code.global_set(self.interval).global_get(self.interval).global_set(self.counter);

        code.loop_(BlockType::Empty).ref_null(HeapType::FUNC);
        push_minimum(code, consumed, MAX_REPORT);
        code.i32_wrap_i64().table_grow(self.table).drop();
        code.local_get(consumed).i64_const(MAX_REPORT).i64_sub().local_tee(consumed);
        code.i64_const(0).i64_gt_s().br_if(0).end().end();
        function
    }
}

/// Pushes the lesser of an unsigned `i64` local and a constant.
pub(crate) fn push_minimum(code: &mut InstructionSink<'_>, local: u32, constant: i64) {
    code.local_get(local).i64_const(constant).local_get(local).i64_const(constant).i64_lt_u().select();
}
