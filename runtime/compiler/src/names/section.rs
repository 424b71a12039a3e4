//! Demangles the C++ symbols in name sections, and shortens very long names.
//!
//! Neither can wait for a trap. Demangling needs the time limit of the compiler process, and wasmtime copies the name of
//! each frame into a backtrace.

use std::borrow::Cow;

use wasm_encoder::{Encode as _, NameMap, NameSection};
use wasmparser::{BinaryReader, Name, NameSectionReader, Validator, WasmFeatures};

use super::{demangle, is_cpp};
use crate::binary::{CUSTOM_SECTION, is_component, push_section, sections};

/// Maximum length of a name in compiled code, in bytes.
const MAX_STORED: usize = 4096;
const HEADER: usize = 8;
/// The sections of a component that contain another binary.
const CORE_MODULE: u8 = 1;
const COMPONENT: u8 = 4;

/// Returns a module or component with its names rewritten, or `None` if none changes. The caller must have limited the
/// nesting of components.
pub(crate) fn rewrite(binary: &[u8]) -> Option<Vec<u8>> {
    let rewritten = rewrite_binary(binary)?;

    // The rewrite drops an incomplete last section, which could make an invalid binary valid.
    Validator::new_with_features(WasmFeatures::all()).validate_all(binary).ok().map(|_| rewritten)
}

fn rewrite_binary(binary: &[u8]) -> Option<Vec<u8>> {
    let rewrite_section = |(id, content)| match (is_component(binary), id) {
        (true, CORE_MODULE | COMPONENT) => rewrite_binary(content),
        (false, CUSTOM_SECTION) => rewrite_names(content),
        _ => None,
    };
    let replacements: Vec<_> = sections(binary).map(rewrite_section).collect();
    if replacements.iter().all(Option::is_none) {
        return None;
    }

    let mut rewritten = binary[..HEADER].to_vec();
    for ((id, content), replacement) in sections(binary).zip(replacements) {
        push_section(&mut rewritten, id, replacement.as_deref().unwrap_or(content));
    }
    Some(rewritten)
}

/// Returns the new content of a custom section, if it is a name section that changes. Like wasmtime, this reads only the
/// names of the module and its functions, up to the first error.
fn rewrite_names(content: &[u8]) -> Option<Vec<u8>> {
    let mut reader = BinaryReader::new(content, 0);
    if reader.read_string().ok()? != "name" {
        return None;
    }

    let mut is_changed = false;
    let mut convert = |name| match needs_rewrite(name) {
        true => {
            is_changed = true;
            Cow::Owned(demangle(name))
        }
        false => Cow::Borrowed(name),
    };
    let mut section = NameSection::new();
    for subsection in NameSectionReader::new(reader).map_while(Result::ok) {
        match subsection {
            Name::Module { name, .. } => section.module(&convert(name)),
            Name::Function(functions) => {
                let mut names = NameMap::new();
                for function in functions.into_iter().map_while(Result::ok) {
                    names.append(function.index, &convert(function.name));
                }
                section.functions(&names);
            }
            _ => {}
        }
    }

    is_changed.then(|| {
        let mut content = Vec::new();
        "name".encode(&mut content);
        content.extend_from_slice(&section.as_custom().data);
        content
    })
}

fn needs_rewrite(name: &str) -> bool {
    name.len() > MAX_STORED || is_cpp(name)
}
