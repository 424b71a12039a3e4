//! Precompiled code that ships with an image: one layer per module, target and metering mode (how the engine preempts a
//! running module: by fuel or by epochs).
//!
//! Native code cannot be validated. It is therefore accepted only if a key that this node trusts has signed the
//! bundle that it was built in, and only for this node's target. Code for another engine is kept for the system in a
//! board's other slot, but a pull does not download it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use husk_engine::{ENGINE_VERSION, Image, Metering, Target, can_compile};
use serde::{Deserialize, Serialize};

use crate::digest::Digest;
use crate::oci::{Descriptor, Manifest};

/// Maximum size in bytes of one module's code. This equals the limit on compiler output.
pub(crate) const MAX_CODE: u64 = 1 << 30;

/// Annotations of a code layer, which identify its source module and what it was compiled for.
const MODULE: &str = "dev.husk.code.module";
const TARGET: &str = "dev.husk.code.target";
const METERING: &str = "dev.husk.code.metering";
const ENGINE: &str = "dev.husk.code.engine";

/// Metadata of a code layer. The target and the engine version may be unknown to this build.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CodeLayer {
    /// Digest of the source module.
    pub(crate) module: Digest,
    /// Target that the code was compiled for.
    pub(crate) target: String,
    /// Metering mode that the code was compiled for.
    pub(crate) metering: String,
    /// Engine version that the code was compiled for.
    pub(crate) engine: String,
}

/// A code layer that this node accepted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AcceptedCode {
    pub(crate) module: Digest,
    pub(crate) blob: Digest,
    pub(crate) metering: String,
    /// The engine version. It differs from the running one only for the code of another slot's system.
    #[serde(default = "first_engine", skip_serializing_if = "is_first_engine")]
    pub(crate) engine: String,
}

/// The engine of releases 1 and 2, and of the code in an index that does not specify one.
pub(crate) const FIRST_ENGINE: &str = "48";

fn first_engine() -> String {
    FIRST_ENGINE.to_owned()
}

fn is_first_engine(engine: &str) -> bool {
    engine == FIRST_ENGINE
}

impl AcceptedCode {
    /// Returns whether the code runs on a node with this engine whose metering mode has the name `metering`.
    pub(crate) fn runs_on(&self, engine: &str, metering: &str) -> bool {
        self.engine == engine && runs_under(&self.metering, metering)
    }
}

impl CodeLayer {
    /// Describes code that this program's compiler produced for `target`.
    pub(crate) fn new(module: Digest, target: Target, metering: &str) -> Self {
        let (target, metering) = (target.to_string(), metering.to_owned());
        Self { module, target, metering, engine: ENGINE_VERSION.to_owned() }
    }

    /// Parses the annotations of a code layer.
    pub(crate) fn of(layer: &Descriptor) -> Result<Self, String> {
        let annotation = |name: &str| {
            let value = layer.annotations.get(name);
            value.ok_or_else(|| format!("code layer {} has no annotation `{name}`", layer.digest))
        };
        let module =
            annotation(MODULE)?.parse().map_err(|error| format!("layer {}: {MODULE}: {error}", layer.digest))?;
        let [target, metering, engine] =
            [annotation(TARGET)?, annotation(METERING)?, annotation(ENGINE)?].map(String::clone);
        Ok(Self { module, target, metering, engine })
    }

    /// Returns the annotations for the layer's descriptor.
    pub(crate) fn annotations(&self) -> BTreeMap<String, String> {
        let module = self.module.to_string();
        let pairs = [(MODULE, &module), (TARGET, &self.target), (METERING, &self.metering), (ENGINE, &self.engine)];
        pairs.map(|(name, value)| (name.to_owned(), value.clone())).into()
    }

    /// Returns whether this node can run the code.
    pub(crate) fn is_for_this_node(&self) -> bool {
        self.target == Target::here().name() && self.engine == ENGINE_VERSION
    }
}

impl fmt::Display for CodeLayer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (engine {}, {})", self.target, self.engine, self.metering)
    }
}

/// Returns the name of a metering mode as used in annotations.
pub(crate) fn metering_name(metering: Metering) -> &'static str {
    match metering {
        Metering::Fuel => "fuel",
        Metering::Epochs => "epochs",
    }
}

/// The name of code that counts its own fuel. Agents that predate it ignore such layers.
pub(crate) const HUSK_FUEL: &str = "husk-fuel";

/// Returns whether code whose metering has the name `code` runs on a node whose mode has the name `node`.
fn runs_under(code: &str, node: &str) -> bool {
    code == node || (code == HUSK_FUEL && node == metering_name(Metering::Fuel))
}

/// Returns whether a layer is code for wasmtime's fuel counter, and the image also has the faster kind, which a node
/// prefers.
#[cfg(feature = "pull")]
pub(crate) fn is_superseded(manifest: &Manifest, layer: &Descriptor) -> bool {
    let Some(code) = CodeLayer::of(layer).ok().filter(|code| code.metering == metering_name(Metering::Fuel)) else {
        return false;
    };
    let faster = CodeLayer { metering: HUSK_FUEL.into(), ..code };
    manifest.code().any(|other| CodeLayer::of(other).as_ref() == Ok(&faster))
}

/// Returns whether a pull downloads a code layer that is for this node. Only a node without a compiler needs the code
/// for another metering mode, in case its configuration changes.
#[cfg(feature = "pull")]
pub(crate) fn is_needed(
    manifest: &Manifest,
    layer: &Descriptor,
    metering: &str,
    counter: husk_engine::FuelCounter,
) -> bool {
    let runs = CodeLayer::of(layer).is_ok_and(|code| runs_under(&code.metering, metering));
    let is_for_other_counter = match counter == husk_engine::FuelCounter::Wasmtime {
        true => CodeLayer::of(layer).is_ok_and(|code| code.metering == HUSK_FUEL),
        false => is_superseded(manifest, layer),
    };
    !is_for_other_counter && (runs || !can_compile())
}

/// The code layers of an image that the node stores, and those that it does not run.
pub(crate) struct CodeSelection {
    pub(crate) accepted: Vec<AcceptedCode>,
    ignored: Vec<CodeLayer>,
    is_signed: bool,
}

impl CodeSelection {
    /// Selects the code layers to accept. `is_signed` states whether a trusted signature covers the image.
    pub(crate) fn new(manifest: &Manifest, is_signed: bool) -> Result<Self, String> {
        let mut selection = Self { accepted: Vec::new(), ignored: Vec::new(), is_signed };
        for layer in manifest.code() {
            let code = CodeLayer::of(layer)?;
            if is_signed && code.target == Target::here().name() {
                let CodeLayer { module, metering, engine, .. } = code.clone();
                selection.accepted.push(AcceptedCode { module, blob: layer.digest, metering, engine });
            }
            if !is_signed || !code.is_for_this_node() {
                selection.ignored.push(code);
            }
        }
        Ok(selection)
    }

    /// Returns whether a blob is accepted code for any engine.
    pub(crate) fn keeps(&self, blob: Digest) -> bool {
        self.accepted.iter().any(|code| code.blob == blob)
    }

    /// Returns the accepted code that this node's engine can load.
    pub(crate) fn usable(&self) -> impl Iterator<Item = &AcceptedCode> {
        self.accepted.iter().filter(|code| code.engine == ENGINE_VERSION)
    }

    /// Returns warnings about ignored code and about modules that cannot run.
    pub(crate) fn notes(&self, image: &Image) -> Vec<String> {
        let has_code = |module: [u8; 32]| self.usable().any(|code| code.module == Digest::from(module));
        let modules_without_code = image.module_files().filter(|(_, module)| !has_code(*module)).count();
        self.build_notes(if can_compile() { 0 } else { modules_without_code })
    }

    /// Builds the warnings, given the number of modules that cannot run for lack of code.
    fn build_notes(&self, unrunnable: usize) -> Vec<String> {
        let here = Target::here();
        let kinds: BTreeSet<String> = self.ignored.iter().map(CodeLayer::to_string).collect();
        let kinds = kinds.into_iter().collect::<Vec<_>>().join(", ");
        let ignored = match (self.ignored.is_empty(), self.is_signed) {
            (true, _) => None,
            (false, true) => Some(format!("code for {kinds} is ignored: this is {here} with engine {ENGINE_VERSION}")),
            (false, false) => Some(format!(
                "code for {kinds} is ignored: only `husk bundle import` of a bundle signed by a trusted key accepts \
                 code, as does a pull of its images after `husk bundle push`"
            )),
        };
        let unrunnable = (unrunnable > 0).then(|| {
            format!(
                "this husk has no compiler, and {unrunnable} of the image's modules have no usable code for {here}: \
                 they will not start; build a bundle with `--target {here}` and sign it"
            )
        });
        ignored.into_iter().chain(unrunnable).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oci::CODE_LAYER;

    #[test]
    fn code_layer_annotations_round_trip() {
        let code = CodeLayer::new(Digest::of(b"module"), Target::here(), "epochs");
        let mut layer = Descriptor::new(CODE_LAYER, Digest::of(b"code"), 4);
        layer.annotations = code.annotations();
        assert_eq!(CodeLayer::of(&layer), Ok(code.clone()));
        assert!(code.is_for_this_node());
        for (name, other) in [(TARGET, "sparc"), (ENGINE, "0")] {
            let mut layer = layer.clone();
            layer.annotations.insert(name.into(), other.into());
            assert!(!CodeLayer::of(&layer).expect("whole").is_for_this_node(), "{name}");
        }
        for name in [MODULE, TARGET, METERING, ENGINE] {
            let mut layer = layer.clone();
            layer.annotations.remove(name);
            assert!(CodeLayer::of(&layer).expect_err(name).contains(name));
        }
        layer.annotations.insert(MODULE.into(), "sha256:short".into());
        assert!(CodeLayer::of(&layer).expect_err("no digest").contains("is not a valid digest"));
    }

    #[test]
    fn notes_report_ignored_and_missing_code() {
        let code = |target: &str| CodeLayer {
            module: Digest::of(b"module"),
            target: target.into(),
            metering: "fuel".into(),
            engine: ENGINE_VERSION.into(),
        };
        let selection = |ignored: &[&str], is_signed| CodeSelection {
            accepted: Vec::new(),
            ignored: ignored.iter().map(|target| code(target)).collect(),
            is_signed,
        };
        assert_eq!(selection(&[], true).build_notes(0), [""; 0]);
        let other = selection(&["sparc", "sparc", "mips"], true).build_notes(2);
        let kinds =
            format!("code for mips (engine {ENGINE_VERSION}, fuel), sparc (engine {ENGINE_VERSION}, fuel) is ignored");
        assert!(other[0].starts_with(&kinds) && other[0].contains("this is "), "{other:?}");
        let target = format!("build a bundle with `--target {}`", Target::here());
        assert!(
            other[1].contains("no compiler, and 2 of the image's modules") && other[1].contains(&target),
            "{other:?}"
        );
        let unsigned = selection(&["sparc"], false).build_notes(0);
        assert!(unsigned[0].contains("signed by a trusted key") && unsigned.len() == 1, "{unsigned:?}");
    }
}
