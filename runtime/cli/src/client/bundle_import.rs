//! `husk bundle import --kubeconfig`: imports bundles through the API of a remote node.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use husk_images::internal::{pack_directory, upload_file_name};
use serde_json::Value;

use super::connection::{Agent, Connection};
use super::failure::Failure;
use super::output::text;
use super::query::Query;
use super::resources::items;
use super::upload::Upload;
use crate::cells::NO_NAME;
use crate::out::{err, out, printable};
use crate::style;

/// An import into a remote node.
pub(crate) struct RemoteImport<'a> {
    pub(crate) kubeconfig: &'a Path,
    pub(crate) bundles: &'a [PathBuf],
    pub(crate) signed_only: bool,
    pub(crate) allow_downgrade: bool,
}

impl RemoteImport<'_> {
    /// Imports the bundles in order. The output and the exit code are those of a local import.
    pub(crate) fn run(&self) -> io::Result<ExitCode> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let agent = Connection::from_kubeconfig(self.kubeconfig.to_owned()).agent();

        for path in self.bundles {
            if let Err(failure) = runtime.block_on(self.import(&agent, path)) {
                failure.report();
                return Ok(ExitCode::from(crate::BAD_INPUT));
            }
        }
        Ok(ExitCode::SUCCESS)
    }

    async fn import(&self, agent: &Agent, path: &Path) -> Result<(), Failure> {
        let query = Query::default()
            .with("name", upload_file_name(path))
            .flag("signedOnly", self.signed_only)
            .flag("allowDowngrade", self.allow_downgrade);
        let upload = open(path).and_then(|file| Upload::new("/husk/bundles", query, file));
        let upload = upload.map_err(|error| Failure::Other(format!("{}: {error}", path.display())))?;

        upload.check(agent).await.map_err(|failure| match failure.is_not_found() {
            true => Failure::other("this agent accepts no uploads; upgrade it, or import the bundle on the node"),
            false => failure,
        })?;

        // A file that is not a bundle should not cost a transfer over a slow link.
        husk_images::bundle::BundleHeader::open(path).map_err(Failure::other)?;

        print_report(&upload.send(agent).await?);
        Ok(())
    }
}

fn open(path: &Path) -> io::Result<File> {
    if path.metadata()?.is_file() {
        File::open(path)
    } else if husk_images::is_layout(path) {
        pack_directory(path).map(|(file, _)| file)
    } else {
        Err(io::Error::other("not a bundle; name a tar archive or a directory from `husk bundle build`"))
    }
}

fn print_report(report: &Value) {
    let show = |value: &Value| printable(text(value));

    for image in items(&report["images"]) {
        let name = printable(image["names"][0].as_str().unwrap_or(NO_NAME));
        out(format_args!("image {name} {}", show(&image["digest"])));
        for note in items(&image["notes"]) {
            err(format_args!("{}: {name}: {}", style::yellow("warning"), show(note)));
        }
    }
    for pod in items(&report["pods"]) {
        out(format_args!("pod {}", show(pod)));
    }

    let replaces = if report["replaces"].is_string() { "; replaces " } else { "" };
    out(format_args!("imported {}{replaces}{}", show(&report["summary"]), show(&report["replaces"])));
}
