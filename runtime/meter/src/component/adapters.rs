//! Accounts for the adapters that wasmtime generates for calls from one component to another.
//!
//! An adapter copies arguments and results in loops that the rewrite never sees. Before it copies a list or a string,
//! it calls the receiver's `realloc` function with the size, so that function is charged instead. A result outside a
//! list is copied without such a call, so its size is limited.

use std::collections::HashMap;

use wasmparser::component_types::{ComponentAnyTypeId, ComponentDefinedType, ComponentValType};
use wasmparser::types::TypesRef;
use wasmparser::{
    CanonicalFunction, CanonicalOption, ComponentAlias, ExternalKind, Instance, Parser, Payload, Validator,
};

use crate::module::Allocators;
use crate::{Error, FEATURES};

/// Maximum number of values in a result, counting each list as one.
const MAX_RESULT_VALUES: usize = 1000;

/// Validates a component, except for its function bodies. Returns the `realloc` functions that have to be charged, by
/// the position of their module in the binary.
pub(super) fn validate_and_find_allocators(binary: &[u8]) -> Result<HashMap<usize, Allocators<'_>>, Error> {
    let mut validator = Validator::new_with_features(FEATURES);
    let mut search = Search::default();
    for payload in Parser::new(0).parse_all(binary) {
        let payload = payload?;
        let next = validator.types(0).map(NextIndices::new).unwrap_or_default();
        validator.payload(&payload)?;
        if let Some(types) = validator.types(0) {
            search.push(payload, next, types)?;
        }
    }
    if !(search.has_lift && search.may_lower_lifted) {
        return Ok(HashMap::new());
    }
    search.error.map_or(Ok(search.allocators), Err)
}

/// The indices that the next definitions in a component get.
#[derive(Clone, Copy, Default)]
struct NextIndices {
    module: u32,
    instance: u32,
    function: u32,
}

impl NextIndices {
    fn new(types: TypesRef<'_>) -> Self {
        Self { module: types.module_count(), instance: types.core_instance_count(), function: types.function_count() }
    }
}

/// The core items of a component that can be traced to a module in it. Each maps an index to the module's position.
#[derive(Default)]
struct Scope<'a> {
    modules: HashMap<u32, usize>,
    instances: HashMap<u32, usize>,
    /// The values include the name under which the module exports the function.
    functions: HashMap<u32, (usize, &'a str)>,
}

#[derive(Default)]
struct Search<'a> {
    /// The enclosing components and modules, outermost first.
    scopes: Vec<Scope<'a>>,
    /// Whether a function has been lifted with a memory.
    has_lift: bool,
    /// Whether a function that is lowered with a memory may come from a guest instead of the host.
    may_lower_lifted: bool,
    allocators: HashMap<usize, Allocators<'a>>,
    /// The reason why adapters could not be metered, if there are any.
    error: Option<Error>,
}

impl<'a> Search<'a> {
    fn push(&mut self, payload: Payload<'a>, next: NextIndices, types: TypesRef<'_>) -> Result<(), Error> {
        match payload {
            Payload::Version { .. } => self.scopes.push(Scope::default()),
            Payload::End(_) => _ = self.scopes.pop(),
            Payload::ModuleSection { unchecked_range, .. } => {
                self.scope().modules.insert(next.module, unchecked_range.start);
            }
            Payload::InstanceSection(instances) => {
                for (index, instance) in (next.instance..).zip(instances) {
                    if let Instance::Instantiate { module_index, .. } = instance?
                        && let Some(&module) = self.scope().modules.get(&module_index)
                    {
                        self.scope().instances.insert(index, module);
                    }
                }
            }
            Payload::ComponentAliasSection(aliases) => {
                let mut index = next.function;
                for alias in aliases {
                    if let ComponentAlias::CoreInstanceExport { kind: ExternalKind::Func, instance_index, name } =
                        alias?
                    {
                        if let Some(&module) = self.scope().instances.get(&instance_index) {
                            self.scope().functions.insert(index, (module, name));
                        }
                        index += 1;
                    }
                }
            }
            Payload::ComponentCanonicalSection(functions) => {
                for function in functions {
                    self.canonical(&function?, types);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn canonical(&mut self, function: &CanonicalFunction, types: TypesRef<'_>) {
        let (CanonicalFunction::Lift { options, .. } | CanonicalFunction::Lower { options, .. }) = function else {
            return;
        };
        for option in options {
            if let CanonicalOption::Realloc(index) = option {
                match self.scope().functions.get(index).copied() {
                    Some((module, name)) => _ = self.allocators.entry(module).or_default().insert(name),
                    None => self.error = Some(Error::UnknownAllocator),
                }
            }
        }
        // The result of an asynchronous function is read from the memory that `task.return` names.
        let uses_memory =
            |option: &CanonicalOption| matches!(option, CanonicalOption::Memory(_) | CanonicalOption::Async);
        if !options.iter().any(uses_memory) {
            return;
        }
        if let CanonicalFunction::Lift { type_index, .. } = function {
            self.has_lift = true;
            if let ComponentAnyTypeId::Func(id) = types.component_any_type_at(*type_index)
                && is_too_large(types[id].result, types)
            {
                self.error = Some(Error::ResultTooLarge);
            }
        } else {
            // The outermost component can lower only earlier definitions. A nested one can be given any function.
            self.may_lower_lifted |= self.has_lift || self.scopes.len() > 1;
        }
    }

    fn scope(&mut self) -> &mut Scope<'a> {
        self.scopes.last_mut().expect("every section is inside a component")
    }
}

/// Returns whether a result has more than [`MAX_RESULT_VALUES`] values.
fn is_too_large(result: Option<ComponentValType>, types: TypesRef<'_>) -> bool {
    let mut pending = Vec::from_iter(result);
    for _ in 0..=MAX_RESULT_VALUES {
        let Some(ty) = pending.pop() else { return false };
        let ComponentValType::Type(id) = ty else { continue };
        match &types[id] {
            ComponentDefinedType::Record(record) => pending.extend(record.fields.values()),
            ComponentDefinedType::Tuple(tuple) => pending.extend(&tuple.types),
            ComponentDefinedType::Variant(variant) => pending.extend(variant.cases.values().filter_map(|case| case.ty)),
            ComponentDefinedType::Option { ty, .. } => pending.push(*ty),
            ComponentDefinedType::Result { ok, err, .. } => pending.extend(ok.iter().chain(err)),
            _ => {}
        }
    }
    true
}
