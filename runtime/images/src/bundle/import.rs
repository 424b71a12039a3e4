//! Imports a bundle atomically: its images go into the store, and its pods into a static pod directory. Everything is
//! validated, staged and compared with the node first.

use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use husk_api::bundle::Head;
use husk_api::manifest::Catalog;
use husk_util::is_disk_fault;

use super::build::io_error_at;
use super::compare::{Comparison, Decision, Effect, Owner};
use super::error::BundleError;
use super::objects::{Contents, InstalledContents, ObjectId, read_installed};
use super::pods::{ForNode, check, check_new, images_lines, join};
use super::pods_file::{ImportLock, PodsFile, notify_agent, recover_staged_files};
use super::read::{Bundle, Image};
use super::rebind::rebind;
use super::trust::{Signed, Trust};
use crate::binding::describe_content;
use crate::index::{Binding, BundleRecord, Index};
use crate::proof::Proof;
use crate::request::{Order, Request};
use crate::store::import::{Imported, Origin, Staged};
use crate::{Digest, ImageStore, StoreError};

/// Result of importing a bundle.
#[derive(Clone, Debug)]
pub struct TakenBundle {
    /// Name of the bundle.
    pub name: String,
    /// Digest of the bundle's index.
    pub digest: Digest,
    /// Signature status of the bundle.
    pub signed: Signed,
    /// The imported images, with their warnings.
    pub images: Vec<Imported>,
    /// The bundle's pods as `namespace/name`, and its workloads as `Kind/namespace/name`.
    pub pods: Vec<String>,
    /// Digest of the bundle that this one replaced, if it differs.
    pub replaces: Option<Digest>,
}

/// Imports a bundle into a data directory, whether or not an agent is running there. A bundle with the same name is
/// replaced, and pods that the new version lacks are terminated.
///
/// # Errors
/// Fails if the bundle is incomplete, lacks a required signature, is older than the last one of its name, or has content
/// that this node does not support. Nothing is changed in that case, except that unused images may have been deleted if
/// the disk was full.
pub fn take(path: &Path, data_dir: &Path, trust: &Trust, node: &ForNode) -> Result<TakenBundle, BundleError> {
    Installer::new(data_dir, node).import(path, trust).map(|(taken, _)| taken)
}

/// Changes the bundles of one node, and reports the effect.
#[derive(Clone, Copy)]
pub struct Installer<'a> {
    /// The node's data directory.
    pub data_dir: &'a Path,
    /// The node's properties.
    pub node: &'a ForNode,
    /// The kinds that the node serves. Without it, only pods, workloads, configuration and network objects are compared.
    pub catalog: Option<&'a dyn Catalog>,
    /// Returns the source of an object, if a running agent has it.
    pub owner_of: &'a dyn Fn(&ObjectId) -> Option<Owner>,
    /// The manifests that the earlier imports of a series have read.
    pub installed: Option<&'a InstalledContents>,
    /// Whether an imported release starts, or is only staged.
    pub order: Order,
}

/// Callback that updates the index, given the digest of the imported bundle.
type IndexUpdate<'a> = dyn Fn(&mut Index, Digest) + 'a;

/// A bundle whose signatures and manifests are valid for the node.
struct Checked {
    bundle: Bundle,
    signed: Signed,
    pods: Vec<String>,
    bindings: Vec<Binding>,
    /// The text of its file without any claims, if it has manifests.
    file: Option<String>,
}

impl<'a> Installer<'a> {
    /// Creates an installer that knows only the data directory.
    pub fn new(data_dir: &'a Path, node: &'a ForNode) -> Self {
        Self { data_dir, node, catalog: None, owner_of: &|_| None, installed: None, order: Order::Run }
    }

    /// Like [`take`], and also returns the effect.
    pub fn import(&self, path: &Path, trust: &Trust) -> Result<(TakenBundle, Effect), BundleError> {
        self.import_with(path, trust, &|_, _| {})
    }

    /// Returns the result that [`import`](Self::import) would have, including its errors. `check` receives the bundle's
    /// name and the text of its file, and returns the problems of that release.
    pub fn dry_run(
        &self,
        path: &Path,
        trust: &Trust,
        check: &dyn Fn(&str, &str) -> Vec<String>,
    ) -> Result<(TakenBundle, Effect), BundleError> {
        let store = ImageStore::of(self.data_dir);
        let checked = self.check(path, trust)?;

        // Staging would create the store.
        let scratch = (!store.folder().exists()).then(tempfile::tempdir).transpose().map_err(io_error_at(path))?;
        let staging_store = scratch.as_ref().map_or_else(|| store.clone(), |dir| ImageStore::of(dir.path()));
        let images = self.stage(&checked, trust, &staging_store)?;

        let index = store.snapshot()?;
        let problems = checked.file.as_deref().map(|text| check(checked.bundle.name(), text)).unwrap_or_default();
        Ok((checked.result(&images, &index), Effect { problems, ..self.decide(&checked, &index).effect }))
    }

    /// Like `import`, and applies `update_index` to the index in the same commit.
    pub(super) fn import_with(
        &self,
        path: &Path,
        trust: &Trust,
        update_index: &IndexUpdate<'_>,
    ) -> Result<(TakenBundle, Effect), BundleError> {
        let attempt = || self.attempt(path, trust, update_index);
        match attempt() {
            Err(BundleError::Layout(error)) if ImageStore::of(self.data_dir).prune_if_disk_full(&error) => attempt(),
            result => result,
        }
    }

    fn attempt(
        &self,
        path: &Path,
        trust: &Trust,
        update_index: &IndexUpdate<'_>,
    ) -> Result<(TakenBundle, Effect), BundleError> {
        let store = ImageStore::of(self.data_dir);
        let checked = self.check(path, trust)?;
        let bundle = &checked.bundle;

        let _lock = ImportLock::take(self.data_dir)?;
        self.settle()?;
        let images = self.stage(&checked, trust, &store)?;

        let before = store.snapshot()?;
        let taken = checked.result(&images, &before);
        let decision = self.decide(&checked, &before);
        let files = self.files(&checked, &decision, &before)?;
        for (name, text) in &files {
            PodsFile::new(self.data_dir, name).prepare(text.as_deref())?;
        }

        let update_index = |index: &mut Index| {
            update_index(index, bundle.digest());
            index.record_release(bundle, &checked.signed);
            index.replace_bundle(bundle.name(), Some(checked.record(before.bundles.get(bundle.name()), self.order)));
            checked.bindings.iter().for_each(|binding| index.bind(binding.clone()));
            index.add_proof(Proof::from_header(&bundle.header));

            for (name, text) in &files {
                if let Some(record) = index.bundles.get_mut(*name) {
                    record.pods = text.as_deref().map(|text| Digest::of(text.as_bytes()));
                }
            }
            Ok(())
        };
        let (own, others) = files.split_at(1);
        let commit = |files: &[(&str, Option<String>)]| {
            files.iter().try_for_each(|(name, text)| PodsFile::new(self.data_dir, name).commit(text.is_some()))
        };

        // Once the bundle's own file is in place, the import is not rolled back.
        let committed = store.commit(images, update_index, || commit(own));
        if committed.is_err() || commit(others).is_err() {
            // The new index may be in place, although its sync has failed.
            let _ = recover_staged_files(self.data_dir);
        }
        committed?;

        notify_agent(self.data_dir);
        Ok((taken, decision.effect))
    }

    /// Completes what a power cut or an earlier release has left undone. The caller must hold the lock.
    pub(super) fn settle(&self) -> Result<(), StoreError> {
        match recover_staged_files(self.data_dir) {
            // An unreadable file must not block the import that may replace it.
            Err(StoreError::Io { source, .. }) if is_disk_fault(&source) => {}
            recovered => recovered?,
        }

        // The agent repeats this, but the tags are better evidence before they move.
        if let Err(error) = rebind(self.data_dir, self.node, &[]) {
            tracing::debug!(%error, "cannot bind the pods of the installed bundles yet");
        }
        Ok(())
    }

    fn check(&self, path: &Path, trust: &Trust) -> Result<Checked, BundleError> {
        let signed_only = trust.is_signed_only() || ImageStore::of(self.data_dir).is_signed_only();
        let (bundle, signed) = Bundle::open_trusted(path, &trust.clone().signed_only(signed_only))?;

        if self.order == Order::Stage && bundle.pods.is_empty() {
            return Err(bundle.refused("it has no manifests, so nothing could wait for a switch: omit --stage-only"));
        }

        let pods = check(&bundle.pods, self.node).map_err(BundleError::Pods)?;
        if let Err(mistakes) = check_new(&bundle.pods, self.node) {
            // The installed bundle may be imported again, which repairs it.
            let index = ImageStore::of(self.data_dir).snapshot()?;
            if index.bundles.get(bundle.name()).is_none_or(|installed| installed.digest != bundle.digest()) {
                return Err(BundleError::Pods(mistakes));
            }
        }

        let bindings = pods.bindings(bundle.name(), &bundle.images);
        let head = images_lines(&pods.names, &bindings);
        let file =
            (!bundle.pods.is_empty()).then(|| join(bundle.name(), bundle.digest(), &head, &bundle.pods, self.node));

        Ok(Checked { file: file.transpose().map_err(BundleError::Pods)?, bundle, signed, pods: pods.names, bindings })
    }

    /// Checks that the bundle is no downgrade, and stages its images in `store`.
    fn stage(&self, checked: &Checked, trust: &Trust, store: &ImageStore) -> Result<Vec<Staged>, BundleError> {
        let Checked { bundle, signed, .. } = checked;
        if !trust.allows_downgrade {
            bundle.check_not_older(&*store.snapshot()?, signed, trust)?;
        }

        let mut all = Vec::new();
        for image in &bundle.images {
            let name = image.name.tagged();
            let origin = Origin::Layout(bundle.layout(), image.descriptor.clone());
            let mut staged = store.stage(&origin, std::slice::from_ref(&name), signed.key())?;
            staged.signers = trust.signers(bundle);
            staged.index_names = image.name.image_ids(&image.indexes);

            // Reject an image that cannot run here, because it would replace one that does.
            if let Some(detail) = &staged.missing_option {
                return Err(bundle.refused(format!("image {name} {detail}")));
            }
            if !self.node.has_compiler && !staged.has_code(self.node.metering) {
                return Err(BundleError::NoCode {
                    path: bundle.path().into(),
                    image: name,
                    metering: self.node.metering,
                });
            }
            all.push(staged);
        }
        Ok(all)
    }

    fn decide(&self, checked: &Checked, index: &Index) -> Decision {
        let bundle = &checked.bundle;
        let new = checked.file.as_deref().map(|text| Contents::read(text, self.catalog, self.node)).unwrap_or_default();
        let mut decision = self.compare(index, bundle.name(), &new);
        decision.effect.warnings.extend(self.shared_names(bundle, index));
        decision
    }

    /// Compares the next version of a bundle with the installed bundles.
    pub(super) fn compare(&self, index: &Index, name: &str, new: &Contents) -> Decision {
        let own = InstalledContents::default();
        let mut installed = self.installed.unwrap_or(&own).0.borrow_mut();
        installed.retain(|name, contents| index.bundles.get(name).is_some_and(|record| record.pods == contents.file));

        let mut unreadable = Vec::new();
        for (name, record) in &index.bundles {
            if installed.contains_key(name) {
                continue;
            }
            match read_installed(self.data_dir, name, record) {
                Ok(text) => {
                    let contents = Contents::read(&text, self.catalog, self.node);
                    installed.insert(name.clone(), Contents { file: record.pods, ..contents });
                }
                Err(error) => unreadable.push(format!("the installed bundle {name} is not compared: {error}")),
            }
        }

        let mut decision = Comparison { name, new, installed: &installed, owner_of: self.owner_of }.decide();
        decision.effect.warnings.append(&mut unreadable);
        decision
    }

    /// Returns a warning for each bundle that has other content under the names of this one's images.
    fn shared_names(&self, bundle: &Bundle, index: &Index) -> Vec<String> {
        let store = ImageStore::of(self.data_dir);
        let mut warnings = Vec::new();
        let own = Vec::from_iter(bundle.images.iter().map(|image| (image.name.tagged(), image)));

        for (other, record) in index.bundles.iter().filter(|(other, _)| *other != bundle.name()) {
            let names = index.names_of(record);
            let differs = |(name, image): &&(String, &Image)| {
                let theirs = names.get(name).filter(|digest| **digest != image.descriptor.digest);
                let theirs = theirs.and_then(|digest| store.manifest(*digest).ok());
                theirs.is_some_and(|(_, theirs)| describe_content(&theirs) != describe_content(&image.manifest))
            };

            let shared = Vec::from_iter(own.iter().filter(differs).map(|(name, _)| name.as_str()));
            if !shared.is_empty() {
                warnings.push(format!(
                    "{}: the bundle {other} has another image of this name. The pods of each bundle keep their own, and \
                     any other pod gets the one that was imported last; rename one to keep them apart",
                    shared.join(", ")
                ));
            }
        }
        warnings
    }

    /// Returns the names and the new texts of the files that an import changes. The first is the bundle's own.
    fn files<'f>(
        &self,
        checked: &'f Checked,
        decision: &Decision,
        index: &Index,
    ) -> Result<Vec<(&'f str, Option<String>)>, StoreError> {
        let own = checked.file.as_deref().map(|text| Head::extend(text, &decision.claims));
        let mut files = vec![(checked.bundle.name(), own)];

        if let Some((name, claims)) = decision.other_file()
            && let Some(record) = index.bundles.get(name)
        {
            files.push((name, Some(Head::extend(&read_installed(self.data_dir, name, record)?, claims))));
        }
        Ok(files)
    }
}

impl Checked {
    fn result(&self, images: &[Staged], before: &Index) -> TakenBundle {
        let bundle = &self.bundle;
        TakenBundle {
            name: bundle.name().to_owned(),
            digest: bundle.digest(),
            signed: self.signed.clone(),
            images: images.iter().map(Staged::imported).collect(),
            pods: self.pods.clone(),
            replaces: before.bundles.get(bundle.name()).map(|it| it.digest).filter(|it| *it != bundle.digest()),
        }
    }

    /// Returns the bundle's record, without the digest of its file.
    fn record(&self, before: Option<&BundleRecord>, order: Order) -> BundleRecord {
        let images = &self.bundle.images;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());

        BundleRecord {
            digest: self.bundle.digest(),
            // The time tells one import of a bundle from the next.
            imported: before.filter(|it| (now..now + 60).contains(&it.imported)).map_or(now, |it| it.imported + 1),
            pods: None,
            images: images.iter().map(|image| image.descriptor.digest).collect(),
            names: Some(images.iter().map(|image| (image.name.tagged(), image.descriptor.digest)).collect()),
            signed_by: self.signed.key(),
            request: Request { number: 0, order },
        }
    }
}

impl std::fmt::Display for TakenBundle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let count = |n: usize, what: &str| format!("{n} {what}{}", if n == 1 { "" } else { "s" });
        let (images, pods) = (count(self.images.len(), "image"), count(self.pods.len(), "pod"));
        write!(f, "bundle {} ({}): {images}, {pods}", self.name, self.digest)?;
        match &self.signed {
            Signed::By(key) => write!(f, "; signed by key {key}"),
            Signed::Unknown(_) => write!(f, "; signed, but not by a trusted key"),
            Signed::Not => write!(f, "; not signed"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use husk_engine::{Metering, Target};

    use super::*;
    use crate::bundle::{Plan, PodFile, PrivateKey, build, sign};
    use crate::{ImageTable, Reference};

    #[test]
    fn code_imported_later_replaces_cached_image() {
        let dir = tempfile::tempdir().expect("temp dir");
        let path = |name: &str| dir.path().join(name);
        let module = wat::parse_str(r#"(module (func (export "_start")))"#).expect("a module");
        fs::write(path("app.wasm"), module).expect("written");
        let text = "apiVersion: v1\nkind: Pod\nmetadata: {name: a}\nspec: {containers: [{name: app, image: 'app:1'}]}";
        let images = ImageTable::new([("app".to_owned(), path("app.wasm"))]);
        let plan = Plan {
            name: "edge",
            pods: vec![(PodFile { name: "a.yaml".into(), text: text.into() }, path("."))],
            images: &images,
            targets: &[Target::here()],
            metering: Metering::Fuel,
            compile: &|_, _, _| Ok(b"code".to_vec()),
        };
        build(plan, &crate::bundle::BuildOptions::default(), &path("edge.tar")).expect("a bundle");
        let (key, mut trust) = (PrivateKey::generate().expect("random numbers"), Trust::default());
        trust.add(key.public());
        // The agent's store handle. The import opens its own.
        let store = ImageStore::of(&path("data"));
        let name: Reference = "app:1".parse().expect("a name");
        let with_code = || {
            let held = store.open_leased(&name).expect("whole").expect("there");
            format!("{:?}", held.image).contains("PrecompiledCode")
        };
        take(&path("edge.tar"), &path("data"), &trust, &ForNode::default()).expect("taken");
        assert!(!with_code());
        sign(&path("edge.tar"), &key).expect("signed");
        take(&path("edge.tar"), &path("data"), &trust, &ForNode::default()).expect("taken");
        assert!(with_code());
    }
}
