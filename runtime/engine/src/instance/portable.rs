//! The conventions of guests that also run on microcontrollers: `_start` may return the exit code, and a command may
//! name another exported function.

use wasmtime::{ExternType, FuncType, Module, Store, Val};

use crate::host::guest::{Guest, StateView as _};
use crate::host::{dialer, mailbox};

pub(crate) const START: &str = "_start";

/// Returns whether a module follows the conventions. No other module is affected by them.
pub(crate) fn is_portable(module: &Module) -> bool {
    let is_sign = |export: wasmtime::ExportType<'_>| match export.ty() {
        ExternType::Memory(memory) => memory.page_size() == 1,
        ExternType::Func(function) => export.name() == START && function.results().len() > 0,
        _ => false,
    };
    module.exports().any(is_sign)
        || module.imports().any(|import| [dialer::MODULE, mailbox::MODULE].contains(&import.module()))
}

/// Returns whether a module exports a function of this name that has no parameters, and at most an exit code as result.
pub(crate) fn has_command(module: &Module, name: &str) -> bool {
    let is_command = |function: &FuncType| {
        function.params().len() == 0
            && function.results().len() <= 1
            && function.results().all(|result| result.is_i32())
    };
    module.get_export(name).is_some_and(|export| export.func().is_some_and(is_command))
}

/// Calls the instance's command, and returns its exit code.
pub(crate) async fn run(instance: wasmtime::Instance, store: &mut Store<Guest>) -> wasmtime::Result<i32> {
    let name = store.data().state().portable.as_ref().map_or(START, |portable| &portable.function).to_owned();
    let function = instance.get_func(&mut *store, &name).ok_or_else(|| wasmtime::Error::msg("no such command"))?;

    let mut code = [Val::I32(0)];
    let results = function.ty(&*store).results().len();
    function.call_async(store, &[], &mut code[..results]).await?;
    Ok(code[0].i32().unwrap_or_default())
}
