//! Validates a core module, and determines who can call each of its functions.

use wasmparser::types::{CoreTypeId, EntityType, Types, TypesRef};
use wasmparser::{
    ConstExpr, ElementItems, ExternalKind, FuncType, FunctionBody, Operator, Parser, Payload, TableInit, ValType,
    Validator,
};

use crate::{Error, FEATURES};

/// Maximum length of an array that a constant expression may create.
const MAX_FREE_ELEMENTS: i32 = 256;

/// The callers that a function can have.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Visibility {
    /// Only direct calls from this module.
    Direct,
    /// Also indirect calls from this module.
    Indirect,
    /// Also the host and other modules.
    External,
}

/// A valid core module.
pub(crate) struct Layout<'a> {
    types: Types,
    /// Number of imported functions.
    pub(crate) imported: u32,
    /// The functions of the code section.
    pub(crate) bodies: Vec<FunctionBody<'a>>,
    /// The visibility of each function in `bodies`.
    pub(crate) visibility: Vec<Visibility>,
    /// The name and the index of each exported function.
    pub(crate) exports: Vec<(&'a str, u32)>,
}

impl<'a> Layout<'a> {
    pub(crate) fn read(binary: &'a [u8]) -> Result<Self, Error> {
        // An invalid module could refer to the locals, globals, table and function that are added, and become valid.
        let types = Validator::new_with_features(FEATURES).validate_all(binary)?;
        let (mut bodies, mut exports, mut start) = (Vec::new(), Vec::new(), None);
        // A `ref.func` in code is valid only for a function that is also exported or named by one of these sections.
        let mut referenced = Vec::new();
        for payload in Parser::new(0).parse_all(binary) {
            match payload? {
                Payload::CodeSectionEntry(body) => bodies.push(body),
                Payload::StartSection { func, .. } => start = Some(func),
                Payload::ExportSection(section) => {
                    for export in section {
                        let export = export?;
                        if export.kind == ExternalKind::Func {
                            exports.push((export.name, export.index));
                        }
                    }
                }
                Payload::GlobalSection(section) => {
                    for global in section {
                        add_references(&global?.init_expr, &mut referenced)?;
                    }
                }
                Payload::TableSection(section) => {
                    for table in section {
                        if let TableInit::Expr(expression) = table?.init {
                            add_references(&expression, &mut referenced)?;
                        }
                    }
                }
                Payload::ElementSection(section) => {
                    for element in section {
                        add_elements(element?.items, &mut referenced)?;
                    }
                }
                _ => {}
            }
        }
        let imported = types.as_ref().function_count() - bodies.len() as u32;
        let mut visibility = vec![Visibility::Direct; bodies.len()];
        let mut set = |function: u32, value| {
            if let Some(defined) = function.checked_sub(imported) {
                visibility[defined as usize] = value;
            }
        };
        let by_reference = if shares_references(types.as_ref()) { Visibility::External } else { Visibility::Indirect };
        referenced.into_iter().for_each(|function| set(function, by_reference));
        exports.iter().map(|(_, index)| *index).chain(start).for_each(|function| set(function, Visibility::External));
        Ok(Self { types, imported, bodies, visibility, exports })
    }

    pub(crate) fn types(&self) -> TypesRef<'_> {
        self.types.as_ref()
    }

    /// Returns the function type with an index in the type section.
    pub(crate) fn func_type(&self, index: u32) -> &FuncType {
        self.types[self.types().core_type_at_in_module(index)].unwrap_func()
    }

    /// Returns the type of a function in `bodies`.
    pub(crate) fn signature(&self, defined: usize) -> &FuncType {
        self.types[self.types().core_function_at(self.imported + defined as u32)].unwrap_func()
    }
}

fn add_elements(items: ElementItems<'_>, functions: &mut Vec<u32>) -> Result<(), Error> {
    match items {
        ElementItems::Functions(indices) => {
            for index in indices {
                functions.push(index?);
            }
        }
        ElementItems::Expressions(_, expressions) => {
            for expression in expressions {
                add_references(&expression?, functions)?;
            }
        }
    }
    Ok(())
}

/// Collects the functions that a constant expression refers to. Fails if evaluating it, which is free, may take long.
fn add_references(expression: &ConstExpr<'_>, functions: &mut Vec<u32>) -> Result<(), Error> {
    let mut is_short_length = false;
    for operator in expression.get_operators_reader() {
        let operator = operator?;
        match operator {
            Operator::RefFunc { function_index } => functions.push(function_index),
            Operator::ArrayNew { .. } | Operator::ArrayNewDefault { .. } if !is_short_length => {
                return Err(Error::CostlyInitializer);
            }
            _ => {}
        }
        is_short_length = matches!(operator, Operator::I32Const { value: 0..=MAX_FREE_ELEMENTS });
    }
    Ok(())
}

/// Returns whether a reference can leave the module through an import or an export.
fn shares_references(types: TypesRef<'_>) -> bool {
    let has_references = |id: CoreTypeId| {
        let ty = types[id].unwrap_func();
        ty.params().iter().chain(ty.results()).any(ValType::is_reference_type)
    };
    let imports = types.core_imports().into_iter().flatten().map(|(_, _, entity)| entity);
    let exports = types.core_exports().into_iter().flatten().map(|(_, entity)| entity);
    imports.chain(exports).any(|entity| match entity {
        EntityType::Func(id) | EntityType::FuncExact(id) | EntityType::Tag(id) => has_references(id),
        EntityType::Global(global) => global.content_type.is_reference_type(),
        EntityType::Table(_) => true,
        EntityType::Memory(_) => false,
    })
}
