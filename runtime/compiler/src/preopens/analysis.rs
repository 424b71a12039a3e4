//! Finds the constant descriptors that a program uses as directories.
//!
//! One pass over the code records which constants and parameters are passed to each function. The descriptors are the
//! constants that reach a WASI call along these edges. Values that pass through memory are not followed.

use std::collections::{BTreeMap, BTreeSet};

use wasmparser::{
    FuncValidator, FuncValidatorAllocations, FunctionBody, Operator, Parser, Payload, Result, TypeRef, ValidPayload,
    Validator, ValidatorResources, WasmFeatures,
};

use super::{FIRST_PREOPEN, Usage};
use crate::binary::core_modules;

/// The index of a function, and that of one of its parameters.
type Parameter = (u32, u32);

/// The known origin of a value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Value {
    /// A constant that is the descriptor of the preopened directory in this position.
    Position(u32),
    Parameter(Parameter),
}

/// The results for one core module.
#[derive(Default)]
struct Module<'a> {
    /// The names of the imported functions.
    imports: Vec<&'a str>,
    arguments: BTreeMap<Parameter, BTreeSet<Value>>,
    /// Number of instructions that call `get-directories`.
    directory_queries: usize,
    /// Whether the code has the character `/`, without which it cannot split a path.
    has_slash: bool,
    /// Whether the module implements preview 1 for another module of a component.
    is_adapter: bool,
}

/// Analyzes a module or component. An invalid module yields no evidence.
pub(crate) fn usage(binary: &[u8]) -> Usage {
    let mut positions = 0;
    let mut uses_paths = false;
    let mut may_match_names = false;
    for module in core_modules(binary).into_iter().filter_map(|module| Module::parse(module).ok()) {
        if module.is_adapter {
            continue;
        }

        // A C library queries the directories in one place. A second query is the program's own.
        positions |= module.positions() | u32::from(module.directory_queries > 1);
        uses_paths |= module.uses_paths();
        may_match_names |= module.imports.contains(&"fd_prestat_dir_name");
        may_match_names |= module.imports.contains(&"get-directories") && module.has_slash;
    }
    Usage { ignores_names: uses_paths && !may_match_names, positions }
}

/// Returns the parameters of a preview 1 function that are descriptors of directories.
fn directory_parameters(function: &str) -> &'static [u32] {
    match function {
        "path_link" => &[0, 4],
        "path_rename" => &[0, 3],
        "path_symlink" => &[2],
        _ if function == "fd_readdir" || function.starts_with("path_") => &[0],
        _ => &[],
    }
}

impl<'a> Module<'a> {
    fn parse(binary: &'a [u8]) -> Result<Self> {
        let mut module = Self::default();
        let mut validator = Validator::new_with_features(WasmFeatures::all());
        for payload in Parser::new(0).parse_all(binary) {
            let payload = payload?;
            match (validator.payload(&payload)?, payload) {
                (ValidPayload::Func(..), _) if module.is_adapter || !module.uses_paths() => break,
                (ValidPayload::Func(function, body), _) => {
                    module.read_function(function.into_validator(FuncValidatorAllocations::default()), &body)?;
                }
                (_, Payload::ImportSection(imports)) => {
                    let imports = imports.into_imports().map_while(Result::ok);
                    let functions =
                        imports.filter(|import| matches!(import.ty, TypeRef::Func(_) | TypeRef::FuncExact(_)));
                    module.imports.extend(functions.map(|import| import.name));
                }
                (_, Payload::ExportSection(exports)) => {
                    module.is_adapter =
                        exports.into_iter().flatten().any(|export| export.name == "cabi_import_realloc");
                }
                _ => {}
            }
        }
        Ok(module)
    }

    fn uses_paths(&self) -> bool {
        self.imports.iter().any(|name| *name == "get-directories" || !directory_parameters(name).is_empty())
    }

    fn read_function(
        &mut self,
        mut validator: FuncValidator<ValidatorResources>,
        body: &FunctionBody<'_>,
    ) -> Result<()> {
        let function = validator.index();
        let parameters = validator.len_locals();
        validator.read_locals(&mut body.get_binary_reader())?;

        let mut stack: Vec<Option<Value>> = Vec::new();
        // The assigned locals, each with the stretch of straight code in which its value is valid.
        let mut locals: BTreeMap<u32, (usize, Option<Value>)> = BTreeMap::new();
        let mut stretch = 0;
        let mut follows_slash = false;
        for operator in body.get_operators_reader()?.into_iter_with_offsets() {
            let (operator, offset) = operator?;
            let (popped, _) = operator.operator_arity(&validator).unwrap_or_default();
            validator.op(offset, &operator)?;

            // In an addition, the same number is an offset.
            self.has_slash |= follows_slash && !matches!(operator, Operator::I32Add);
            follows_slash = matches!(operator, Operator::I32Const { value } if value == i32::from(b'/'));

            let kept = stack.len().saturating_sub(popped as usize);
            let operands = &stack[kept..];
            let mut result = None;
            match operator {
                Operator::I32Const { value } => {
                    let position = (value as u32).wrapping_sub(FIRST_PREOPEN);
                    result = (position < u32::BITS).then_some(Value::Position(position));
                }
                Operator::LocalGet { local_index } => {
                    result = match locals.get(&local_index) {
                        Some((assigned_in, value)) => value.filter(|_| *assigned_in == stretch),
                        None => (local_index < parameters).then_some(Value::Parameter((function, local_index))),
                    };
                }
                Operator::LocalSet { local_index } | Operator::LocalTee { local_index } => {
                    result = operands.first().copied().flatten();
                    locals.insert(local_index, (stretch, result));
                }
                Operator::Loop { .. } | Operator::Else | Operator::End => stretch += 1,
                Operator::Call { function_index } | Operator::ReturnCall { function_index } => {
                    self.record_call(function_index, operands);
                }
                _ => {}
            }

            stack.truncate(kept);
            stack.resize(validator.operand_stack_height() as usize, result);
        }
        Ok(())
    }

    fn record_call(&mut self, callee: u32, arguments: &[Option<Value>]) {
        self.directory_queries += usize::from(self.imports.get(callee as usize) == Some(&"get-directories"));
        for (index, value) in (0..).zip(arguments) {
            if let Some(value) = value {
                self.arguments.entry((callee, index)).or_default().insert(*value);
            }
        }
    }

    /// Returns the positions of the directories that the module passes to WASI as constants, one bit for each.
    fn positions(&self) -> u32 {
        let mut pending: Vec<Parameter> = Vec::new();
        for (function, name) in (0..).zip(&self.imports) {
            pending.extend(directory_parameters(name).iter().map(|index| (function, *index)));
        }

        let mut visited = BTreeSet::new();
        let mut positions = 0;
        while let Some(parameter) = pending.pop() {
            for value in self.arguments.get(&parameter).into_iter().flatten() {
                match *value {
                    Value::Position(position) => positions |= 1 << position,
                    Value::Parameter(outer) => pending.extend(visited.insert(outer).then_some(outer)),
                }
            }
        }
        positions
    }
}
