//! Converts rustdoc's types and signatures to text that does not depend on how the source spells them.
//!
//! Type aliases are expanded, type parameters are numbered, and argument names and lifetimes other than `'static` are
//! dropped. A type of Husk is written as the path of its definition in braces, so that a move can be followed.

use std::collections::HashMap;

use anyhow::{Result, bail};
use serde_json::Value;

use super::rustdoc::{Crates, array, text, variant};

/// Rustdoc's name for the type `!`, of which `Infallible` is an alias.
pub(super) const NEVER: &str = "never";

/// The context in which a signature is rendered.
#[derive(Clone)]
pub(super) struct Renderer<'a> {
    crates: &'a Crates,
    document: &'a Value,
    /// The replacement for `Self` and for each type parameter in scope.
    parameters: HashMap<&'a str, String>,
}

impl<'a> Renderer<'a> {
    pub(super) fn new(crates: &'a Crates, document: &'a Value) -> Self {
        Self { crates, document, parameters: HashMap::new() }
    }

    /// Returns a renderer that also has the parameters of `generics` in scope.
    pub(super) fn with_generics(&self, generics: &'a Value) -> Self {
        let mut inner = self.clone();
        for parameter in type_parameters(generics) {
            inner.parameters.insert(text(&parameter["name"]), format!("T{}", inner.parameters.len()));
        }
        inner
    }

    pub(super) fn with_self(mut self, self_type: String) -> Self {
        self.parameters.insert("Self", self_type);
        self
    }

    /// Returns the name of the item `id`. `written` is its path in the source, which is used for unreachable items.
    pub(super) fn name(&self, id: &Value, written: &str) -> String {
        let path: Vec<_> = array(&self.document["paths"][id.to_string()]["path"]).iter().map(text).collect();
        match path[..] {
            [first, ..] if first.starts_with("husk_") => format!("{{{}}}", path.join("::")),
            ["std" | "core", .., "Infallible"] => NEVER.to_owned(),
            // Other crates move their definitions between private modules, and from `std` to `core`.
            ["std" | "core" | "alloc", module, .., last @ ("Error" | "Result" | "Write")] => {
                format!("{module}::{last}")
            }
            ["std" | "core" | "alloc", .., last] => last.to_owned(),
            [first, .., last] => format!("{}::{last}", first.trim_end_matches("_core")),
            _ => written.rsplit("::").next().unwrap_or_default().to_owned(),
        }
    }

    pub(super) fn ty(&self, ty: &'a Value) -> Result<String> {
        let (kind, data) = variant(ty);
        let mutability = if data["is_mutable"] == true { "mut " } else { "" };
        Ok(match kind {
            "resolved_path" => self.path(data)?,
            "primitive" => text(data).to_owned(),
            "generic" => self.parameters.get(text(data)).map_or(text(data), String::as_str).to_owned(),
            "tuple" => format!("({})", self.list(data, Self::ty)?.join(", ")),
            "slice" => format!("[{}]", self.ty(data)?),
            "array" => format!("[{}; {}]", self.ty(&data["type"])?, text(&data["len"])),
            "raw_pointer" => format!("*{mutability}{}", self.ty(&data["type"])?),
            "borrowed_ref" => {
                let lifetime = if data["lifetime"] == "'static" { "'static " } else { "" };
                format!("&{lifetime}{mutability}{}", self.ty(&data["type"])?)
            }
            "impl_trait" => format!("impl {}", self.bounds(data)?),
            "dyn_trait" => {
                let mut traits = self.list(&data["traits"], |this, bound| this.path(&bound["trait"]))?;
                traits.sort();
                format!("dyn {}", traits.join(" + "))
            }
            "function_pointer" => format!("fn{}", self.parameters_and_result(&data["sig"])?),
            "qualified_path" => format!("<{}>::{}", self.ty(&data["self_type"])?, text(&data["name"])),
            _ => return unsupported(ty),
        })
    }

    /// Renders a named type or a trait with its arguments.
    pub(super) fn path(&self, path: &'a Value) -> Result<String> {
        let (kind, data) = variant(&path["args"]);
        let mut arguments = Vec::new();
        match kind {
            "" => {}
            "angle_bracketed" => {
                arguments = self.list(&data["args"], Self::argument)?;
                arguments.extend(self.list(&data["constraints"], Self::constraint)?);
            }
            "parenthesized" => {
                let inputs = self.list(&data["inputs"], Self::ty)?.join(", ");
                arguments.push(format!("({inputs}){}", self.result(&data["output"])?));
            }
            _ => return unsupported(path),
        }

        if let Some(item) = self.crates.find(self.document, &path["id"])
            && let ("type_alias", alias) = item.inner()
        {
            let mut inner = Self::new(self.crates, item.document);
            let mut arguments = arguments.into_iter().filter(|argument| argument != "'static");
            for parameter in type_parameters(&alias["generics"]) {
                let argument = arguments.next().map_or_else(|| inner.ty(&parameter["kind"]["type"]["default"]), Ok)?;
                inner.parameters.insert(text(&parameter["name"]), argument);
            }
            return inner.ty(&alias["type"]);
        }
        Ok(self.name(&path["id"], text(&path["path"])) + &enclose("<", &arguments, ">"))
    }

    /// Renders a function, without `const`.
    pub(super) fn function(&self, name: &str, function: &'a Value) -> Result<String> {
        let inner = self.with_generics(&function["generics"]);
        let asyncness = if function["header"]["is_async"] == true { " (async)" } else { "" };
        let safety = if function["header"]["is_unsafe"] == true { " (unsafe)" } else { "" };
        let signature = inner.parameters_and_result(&function["sig"])?;
        Ok(format!("fn {name}{signature}{}{asyncness}{safety}", inner.predicates(&function["generics"])?))
    }

    /// Renders the bounds of `generics` as a `where` clause, wherever the source has them.
    pub(super) fn predicates(&self, generics: &'a Value) -> Result<String> {
        let mut predicates = Vec::new();
        for parameter in type_parameters(generics) {
            let bounds = self.bounds(&parameter["kind"]["type"]["bounds"])?;
            predicates.push((self.parameters[text(&parameter["name"])].clone(), bounds));
        }
        for predicate in array(&generics["where_predicates"]).iter().filter_map(|any| any.get("bound_predicate")) {
            predicates.push((self.ty(&predicate["type"])?, self.bounds(&predicate["bounds"])?));
        }

        predicates.retain(|(_, bounds)| !bounds.is_empty());
        predicates.sort();
        let predicates: Vec<_> = predicates.iter().map(|(ty, bounds)| format!("{ty}: {bounds}")).collect();
        Ok(enclose(" where ", &predicates, ""))
    }

    pub(super) fn bounds(&self, bounds: &'a Value) -> Result<String> {
        let mut bounds = self.list(bounds, |this, bound| match variant(bound) {
            ("trait_bound", data) if data["modifier"] == "maybe" => Ok(format!("?{}", this.path(&data["trait"])?)),
            ("trait_bound", data) => this.path(&data["trait"]),
            ("outlives", lifetime) => Ok(static_lifetime(lifetime)),
            ("use", _) => Ok(String::new()),
            _ => unsupported(bound),
        })?;
        bounds.sort();
        Ok(bounds.join(" + "))
    }

    fn parameters_and_result(&self, signature: &'a Value) -> Result<String> {
        let inputs = self.list(&signature["inputs"], |this, input| {
            let receiver = if input[0] == "self" { "self: " } else { "" };
            Ok(format!("{receiver}{}", this.ty(&input[1])?))
        })?;
        Ok(format!("({}){}", inputs.join(", "), self.result(&signature["output"])?))
    }

    fn result(&self, ty: &'a Value) -> Result<String> {
        Ok(if ty.is_null() { String::new() } else { format!(" -> {}", self.ty(ty)?) })
    }

    fn argument(&self, argument: &'a Value) -> Result<String> {
        match variant(argument) {
            ("type", ty) => self.ty(ty),
            ("lifetime", lifetime) => Ok(static_lifetime(lifetime)),
            ("const", constant) => Ok(text(&constant["expr"]).to_owned()),
            _ => unsupported(argument),
        }
    }

    fn constraint(&self, constraint: &'a Value) -> Result<String> {
        let name = text(&constraint["name"]);
        match variant(&constraint["binding"]) {
            ("equality", term) => Ok(format!("{name} = {}", self.ty(&term["type"])?)),
            ("constraint", bounds) => Ok(format!("{name}: {}", self.bounds(bounds)?)),
            _ => unsupported(constraint),
        }
    }

    /// Renders each element of an array, and drops the empty results.
    fn list(&self, values: &'a Value, render: impl Fn(&Self, &'a Value) -> Result<String>) -> Result<Vec<String>> {
        let mut list = array(values).iter().map(|value| render(self, value)).collect::<Result<Vec<_>>>()?;
        list.retain(|element| !element.is_empty());
        Ok(list)
    }
}

/// Returns the type and const parameters, without those that stand for an `impl Trait` argument.
fn type_parameters(generics: &Value) -> impl Iterator<Item = &Value> {
    array(&generics["params"]).iter().filter(|parameter| {
        parameter["kind"].get("lifetime").is_none() && parameter["kind"]["type"]["is_synthetic"] != true
    })
}

fn static_lifetime(lifetime: &Value) -> String {
    if lifetime == "'static" { "'static".to_owned() } else { String::new() }
}

fn enclose(open: &str, elements: &[String], close: &str) -> String {
    if elements.is_empty() { String::new() } else { format!("{open}{}{close}", elements.join(", ")) }
}

pub(super) fn unsupported<T>(value: &Value) -> Result<T> {
    bail!("rustdoc's JSON has a form that this task cannot read: {value}; add it to xtask/src/semver")
}
