//! Lists the signatures on which a user of the crates can rely.
//!
//! Each signature must stay true, so a compatible change only adds signatures. For example, an exhaustive enum has one
//! that lists all of its variants, and a `#[non_exhaustive]` enum does not.

use std::collections::HashSet;

use anyhow::{Context, Result};
use serde_json::Value;

use super::render::{Renderer, unsupported};
use super::rustdoc::{Crates, Item, array, text, variant};
use super::snapshot::Snapshot;

/// The auto traits that are recorded. The others are unstable or, like `UnwindSafe`, change with any private field.
const AUTO_TRAITS: [&str; 3] = ["Send", "Sync", "Unpin"];

/// Unstable traits that derives implement.
const INTERNAL_TRAITS: [&str; 2] = ["StructuralPartialEq", "TrivialClone"];

/// The items that a snapshot covers. Modules named `internal` are never covered.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Coverage {
    All,
    /// Omits each `#[doc(hidden)]` item, and the items that are reachable only through one.
    Documented,
}

impl Coverage {
    fn includes(self, item: Item<'_>) -> bool {
        self == Self::All || !item.is_hidden()
    }
}

/// Returns the signatures of the covered items that are reachable from the roots of `crates`.
pub(super) fn snapshot(crates: &Crates, coverage: Coverage) -> Result<Snapshot> {
    let mut extractor =
        Extractor { crates, coverage, snapshot: Snapshot::default(), visited: HashSet::new(), stack: Vec::new() };
    for root in crates.roots().filter(|root| coverage.includes(*root)) {
        extractor.module(root.name(), root)?;
    }

    if coverage == Coverage::Documented {
        extractor.snapshot.remove_impls_with_unlisted_types();
    }
    Ok(extractor.snapshot)
}

struct Extractor<'a> {
    crates: &'a Crates,
    coverage: Coverage,
    snapshot: Snapshot,
    /// The types and traits whose members are recorded.
    visited: HashSet<String>,
    /// The modules that are being traversed. Re-exports can form a cycle.
    stack: Vec<&'a Value>,
}

impl<'a> Extractor<'a> {
    /// Records the contents of `module` under the public path `path`.
    fn module(&mut self, path: &str, module: Item<'a>) -> Result<()> {
        if self.stack.iter().any(|outer| std::ptr::eq(*outer, module.value)) {
            return Ok(());
        }

        self.stack.push(module.value);
        for item in module.children(&module.inner().1["items"]).filter(|item| item.value["visibility"] == "public") {
            self.item(path, item.name(), item).with_context(|| format!("{path}::{}", item.name()))?;
        }
        self.stack.pop();
        Ok(())
    }

    /// Records that `item` is available as `module::name`.
    fn item(&mut self, module: &str, name: &str, item: Item<'a>) -> Result<()> {
        if !self.coverage.includes(item) {
            return Ok(());
        }

        let renderer = Renderer::new(self.crates, item.document);
        match item.inner() {
            ("use", import) => self.import(module, item.document, import)?,
            // By convention, this module has the items that only other crates of Husk may use.
            ("module", _) if name == "internal" => {}
            ("module", _) => {
                self.snapshot.insert(module, &format!("mod {name}"));
                self.module(&format!("{module}::{name}"), item)?;
            }
            (kind @ ("struct" | "enum" | "union" | "trait"), data) => {
                self.named_type(module, name, item)?;
                // A type alias provides neither of these.
                if kind == "enum" {
                    self.snapshot.insert(module, &format!("use {name}::*"));
                } else if has_constructor(item, &data["kind"], self.coverage) {
                    self.snapshot.insert(module, &format!("constructor {name}"));
                }
            }
            ("type_alias", alias) => match self.renamed_type(item) {
                Some(target) => self.named_type(module, name, target)?,
                None => {
                    let ty = renderer.with_generics(&alias["generics"]).ty(&alias["type"])?;
                    self.snapshot.insert(module, &format!("type {name} = {ty}"));
                }
            },
            ("macro" | "variant" | "extern_crate", _) => {
                self.snapshot.insert(module, &format!("{} {name}", item.inner().0));
            }
            _ => self.member(module, name, item, &renderer, "")?,
        }
        Ok(())
    }

    fn import(&mut self, module: &str, document: &'a Value, import: &'a Value) -> Result<()> {
        let name = text(&import["name"]);
        match self.crates.find(document, &import["id"]) {
            Some(target) if import["is_glob"] != true => self.item(module, name, target),
            Some(target) if target.inner().0 == "module" => self.module(module, target),
            Some(target) => target
                .children(&target.inner().1["variants"])
                .try_for_each(|variant| self.item(module, variant.name(), variant)),
            None => {
                let target = Renderer::new(self.crates, document).name(&import["id"], text(&import["source"]));
                self.snapshot.insert(module, &format!("use {name} = {target}"));
                Ok(())
            }
        }
    }

    /// Returns the type that `alias` only gives another name, with the same parameters.
    fn renamed_type(&self, alias: Item<'a>) -> Option<Item<'a>> {
        let data = alias.inner().1;
        let path = data["type"].get("resolved_path")?;
        let arguments = array(&path["args"]["angle_bracketed"]["args"])
            .iter()
            .map(|argument| argument.get("lifetime").unwrap_or(&argument["type"]["generic"]));
        if !arguments.eq(array(&data["generics"]["params"]).iter().map(|parameter| &parameter["name"])) {
            return None;
        }

        let target = self.crates.find(alias.document, &path["id"])?;
        if target.inner().0 == "type_alias" { self.renamed_type(target) } else { Some(target) }
    }

    /// Records a name of a type or trait and, the first time, its definition.
    fn named_type(&mut self, module: &str, name: &str, item: Item<'a>) -> Result<()> {
        let (kind, data) = item.inner();
        let renderer = Renderer::new(self.crates, item.document);
        let owner = renderer.name(&item.value["id"], item.name());
        self.snapshot.insert(module, &format!("type {name} = {owner}"));
        if !self.visited.insert(owner.clone()) {
            return Ok(());
        }

        let generics = &data["generics"];
        let required = array(&generics["params"]).iter().filter(|it| it["kind"]["type"]["default"].is_null());
        let required: Vec<_> = required.map(|parameter| variant(&parameter["kind"]).0).collect();
        let scope = renderer.with_generics(generics);
        self.snapshot.insert(&owner, &format!("{kind}<{}>{}", required.join(", "), scope.predicates(generics)?));

        match kind {
            "enum" => self.variants(&owner, item, &scope)?,
            "trait" => self.trait_items(&owner, item, &scope)?,
            "struct" => self.fields(&owner, "", item, &scope)?,
            _ => return unsupported(&item.value["inner"]),
        }

        let implementations = data.get("impls").unwrap_or(&data["implementations"]);
        item.children(implementations).try_for_each(|block| self.implementation(&owner, block, &renderer))
    }

    fn variants(&mut self, owner: &str, item: Item<'a>, renderer: &Renderer<'a>) -> Result<()> {
        let ids = &item.inner().1["variants"];
        let coverage = self.coverage;
        let mut names = Vec::new();
        for variant in item.children(ids).filter(|variant| coverage.includes(*variant)) {
            self.snapshot.insert(owner, &format!("variant {}", variant.name()));
            self.fields(owner, &format!("{}.", variant.name()), variant, renderer)?;
            names.push(variant.name());
        }

        if !item.is_non_exhaustive() && names.len() == array(ids).len() {
            names.sort_unstable();
            self.snapshot.insert(owner, &format!("all variants: {}", names.join(", ")));
        }
        Ok(())
    }

    /// Records the fields of a struct, or those of a variant with its name as `prefix`.
    fn fields(&mut self, owner: &str, prefix: &str, item: Item<'a>, renderer: &Renderer<'a>) -> Result<()> {
        let (shape, data) = variant(&item.inner().1["kind"]);
        let ids = data.get("fields").unwrap_or(data);
        let coverage = self.coverage;
        let mut names = Vec::new();
        for field in item.children(ids).filter(|field| coverage.includes(*field)) {
            self.snapshot.insert(owner, &format!("field {prefix}{}: {}", field.name(), renderer.ty(field.inner().1)?));
            names.push(field.name());
        }

        if !item.is_non_exhaustive() && data["has_stripped_fields"] != true && names.len() == array(ids).len() {
            names.sort_unstable();
            let list = if data.is_null() { "none".to_owned() } else { format!("{shape}({})", names.join(", ")) };
            self.snapshot.insert(owner, &format!("all {prefix}fields: {list}"));
        }
        Ok(())
    }

    fn trait_items(&mut self, owner: &str, item: Item<'a>, renderer: &Renderer<'a>) -> Result<()> {
        let data = item.inner().1;
        self.snapshot.insert(owner, &format!("supertraits: [{}]", renderer.bounds(&data["bounds"])?));
        if data["is_dyn_compatible"] == true {
            self.snapshot.insert(owner, "dyn compatible");
        }

        let mut required = Vec::new();
        for member in item.children(&data["items"]) {
            self.member(owner, member.name(), member, renderer, "")?;
            let has_default = match member.inner() {
                ("function", function) => function["has_body"] == true,
                ("assoc_const", constant) => !constant["value"].is_null(),
                (_, associated) => !associated["type"].is_null(),
            };
            if !has_default {
                required.push(member);
            }
        }

        // Users cannot implement a trait that requires an item which is not promised.
        if required.iter().all(|member| self.coverage.includes(*member)) {
            let mut names: Vec<_> = required.into_iter().map(Item::name).collect();
            names.sort_unstable();
            self.snapshot.insert(owner, &format!("all required: [{}]", names.join(", ")));
        }
        Ok(())
    }

    fn implementation(&mut self, owner: &str, block: Item<'a>, renderer: &Renderer<'a>) -> Result<()> {
        let data = block.inner().1;
        if !data["blanket_impl"].is_null() || data["is_negative"] == true || !self.coverage.includes(block) {
            return Ok(());
        }

        let renderer = renderer.with_generics(&data["generics"]);
        let self_type = renderer.ty(&data["for"])?;
        let target = if self_type == owner { String::new() } else { format!(" for {self_type}") };
        let renderer = renderer.with_self(self_type);
        let condition = target + &renderer.predicates(&data["generics"])?;
        let mut members = block.children(&data["items"]);
        if data["trait"].is_null() {
            return members.try_for_each(|member| self.member(owner, member.name(), member, &renderer, &condition));
        }

        let name = renderer.path(&data["trait"])?;
        if INTERNAL_TRAITS.contains(&&*name) || (data["is_synthetic"] == true && !AUTO_TRAITS.contains(&&*name)) {
            return Ok(());
        }
        self.snapshot.insert(owner, &format!("impl {name}{condition}"));
        for member in members.filter(|member| member.inner().0 == "assoc_type") {
            let ty = renderer.ty(&member.inner().1["type"])?;
            self.snapshot.insert(owner, &format!("associated {name}::{} = {ty}{condition}", member.name()));
        }
        Ok(())
    }

    /// Records a function, a constant, a static or an associated type. `condition` describes its `impl` block.
    fn member(
        &mut self,
        owner: &str,
        name: &str,
        item: Item<'a>,
        renderer: &Renderer<'a>,
        condition: &str,
    ) -> Result<()> {
        if !self.coverage.includes(item) {
            return Ok(());
        }

        let signature = match item.inner() {
            ("function", function) => {
                if function["header"]["is_const"] == true {
                    self.snapshot.insert(owner, &format!("const-fn {name}"));
                }
                renderer.function(name, function)?
            }
            // The lifetime of a constant is `'static` whether or not it is written.
            ("constant" | "assoc_const", data) => {
                format!("const {name}: {}", renderer.ty(&data["type"])?.replace("&'static ", "&"))
            }
            ("static", data) => format!("static {name}: {}", renderer.ty(&data["type"])?),
            ("assoc_type", data) => format!("associated {name}: [{}]", renderer.bounds(&data["bounds"])?),
            _ => return unsupported(&item.value["inner"]),
        };
        self.snapshot.insert(owner, &(signature + condition));
        Ok(())
    }
}

/// Returns whether other crates can use the name of a struct as a value.
fn has_constructor<'a>(item: Item<'a>, kind: &'a Value, coverage: Coverage) -> bool {
    let (shape, fields) = variant(kind);
    let usable = item.children(fields).filter(|field| coverage.includes(*field)).count();
    matches!(shape, "unit" | "tuple") && !item.is_non_exhaustive() && usable == array(fields).len()
}
