//! Builders for binary modules, valid or not.

/// Magic number and version of a module.
const HEADER: &[u8] = b"\0asm\x01\0\0\0";

/// Section IDs.
pub(crate) const TYPES: u8 = 1;
pub(crate) const IMPORTS: u8 = 2;
pub(crate) const FUNCTIONS: u8 = 3;
pub(crate) const EXPORTS: u8 = 7;
pub(crate) const CODE: u8 = 10;
pub(crate) const CUSTOM: u8 = 0;

/// Encodes a number as unsigned LEB128.
pub(crate) fn number(mut value: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    loop {
        let low = (value & 0x7f) as u8;
        value >>= 7;
        bytes.push(if value > 0 { low | 0x80 } else { low });
        if value == 0 {
            return bytes;
        }
    }
}

/// Prefixes bytes with their length.
pub(crate) fn sized(bytes: &[u8]) -> Vec<u8> {
    [&number(bytes.len()), bytes].concat()
}

/// Builds a section that declares `count` entries.
pub(crate) fn section(id: u8, count: usize, entries: impl IntoIterator<Item = Vec<u8>>) -> Vec<u8> {
    let mut content = number(count);
    entries.into_iter().for_each(|entry| content.extend(entry));
    raw_section(id, &content)
}

/// Builds a section with this content.
pub(crate) fn raw_section(id: u8, content: &[u8]) -> Vec<u8> {
    [vec![id], sized(content)].concat()
}

/// Builds a module from these sections.
pub(crate) fn module(sections: &[Vec<u8>]) -> Vec<u8> {
    [HEADER.to_vec(), sections.concat()].concat()
}

/// Builds a type section with one function type, which has no parameters or results.
pub(crate) fn one_type() -> Vec<u8> {
    section(TYPES, 1, [vec![0x60, 0, 0]])
}

/// Builds a function section with `count` functions of type 0.
pub(crate) fn functions(count: usize) -> Vec<u8> {
    section(FUNCTIONS, count, std::iter::repeat_n(vec![0], count))
}

/// Builds an export entry for a function.
pub(crate) fn export(name: &[u8], function: usize) -> Vec<u8> {
    [sized(name), vec![0], number(function)].concat()
}

/// Builds an export section that exports this function as `_start`.
pub(crate) fn start(function: usize) -> Vec<u8> {
    section(EXPORTS, 1, [export(b"_start", function)])
}

/// Builds a function body with these instructions and no locals.
pub(crate) fn body(code: &[u8]) -> Vec<u8> {
    sized(&[&[0], code, &[0x0b]].concat())
}

/// Builds a module whose only function has these instructions.
pub(crate) fn with_code(code: &[u8]) -> Vec<u8> {
    module(&[one_type(), functions(1), start(0), section(CODE, 1, [body(code)])])
}
