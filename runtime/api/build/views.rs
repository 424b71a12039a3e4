//! Generates the views of `src/view/mod.rs`.

use crate::model::{Field, Struct, snake_case};

/// Returns the views as Rust code. The accessors are `#[inline]`, so unused ones are never compiled to machine code.
pub(crate) fn generate(structs: &[Struct<'_>]) -> String {
    let mut markers = String::new();
    let mut views = String::new();
    for Struct { unique_name: name, fields, .. } in structs {
        markers += &format!("/// Marks a view of `{name}`.\npub enum {name} {{}}\n");
        views += &format!("/// A view of `{name}`.\npub type {name}<'a> = View<'a, marker::{name}>;\n");

        let accessors: String = fields.iter().map(|field| accessors(field, structs)).collect();
        views += &format!("impl<'a> {name}<'a> {{\n{accessors}}}\n");
    }
    format!("{views}/// The type parameters of [`View`].\npub mod marker {{\n{markers}}}\n")
}

fn accessors(field: &Field<'_>, structs: &[Struct<'_>]) -> String {
    let key = field.name;
    let accessor = |method: &str, result: &str| {
        format!("/// Returns `{key}`.\n#[inline]\npub fn {method}(self) -> {result} {{ self.json.field({key:?}) }}\n")
    };

    let method = match key {
        "metadata" => "meta".to_owned(),
        "type" => "type_".to_owned(),
        _ => snake_case(key),
    };
    let item = match (field.item, field.target) {
        ("String" | "Bytes", _) => "&'a str".to_owned(),
        ("Int32" | "Int64", _) => "Option<i64>".to_owned(),
        ("Bool", _) => "Option<bool>".to_owned(),
        ("Time" | "MicroTime", _) => "Option<&'a str>".to_owned(),
        ("meta.v1.ManagedFieldsEntry", _) | (_, None) => "Json<'a>".to_owned(),
        (_, Some(target)) => format!("{}<'a>", structs[target].unique_name),
    };

    match (field.container, field.item, field.presence) {
        ("list", ..) => accessor(&method, &format!("List<'a, {item}>")),
        ("map", ..) => accessor(&method, &format!("Map<'a, {item}>")),
        (_, "String", "Optional" | "Nullable") => {
            accessor(&method, &item) + &accessor(&format!("{}_opt", snake_case(key)), "Option<&'a str>")
        }
        _ => accessor(&method, &item),
    }
}
