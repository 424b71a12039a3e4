//! Derives the settings partition of an installed disk from that of the card.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;

use husk_agent::Configuration;
use serde_json::{Map, Value};

use super::REQUEST;
use crate::network::check_board_settings;
use crate::provision::partition::STATUS;
use crate::provision::setup::{REPORT, is_request, names};
use crate::storage::reset;

/// The directory of an installer with one subdirectory for each node that is yet to be installed.
pub(super) const DIRECTORY: &str = "nodes";
pub(super) const BOARD: &str = "board.yaml";
/// Number of bytes that are copied between two reports of progress.
const CHUNK: u64 = 1 << 20;

/// A node that an installer will create.
pub(super) struct NewNode {
    pub(super) name: String,
    /// The content of its `board.yaml`.
    board: String,
}

impl NewNode {
    /// Returns the next node of the settings partition at `root`. `pump-9` precedes `pump-10`.
    pub(super) fn next(root: &Path) -> Result<Self, String> {
        let all = root.join(DIRECTORY);
        let name = names(&all).filter(|name| all.join(name).is_dir()).min_by_key(|name| (name.len(), name.clone()));
        let name = name.ok_or("all nodes of this drive are installed; add a directory to `nodes` on HUSK-SETUP")?;

        let has_name = Configuration::read(&root.join("config.yaml")).is_ok_and(|it| it.husk.node_name.is_some());
        if has_name || root.join("credentials/tls.key").exists() {
            return Err("all nodes would share credentials or husk.nodeName; give each node's directory its own".into());
        }

        let board = board(root, &name).map_err(|cause| format!("the {BOARD} for {name}: {cause}"))?;
        Ok(Self { name, board })
    }

    /// Returns the path of the node's directory in the partition.
    pub(super) fn directory(&self) -> String {
        format!("{DIRECTORY}/{}", self.name)
    }
}

/// Returns the shared sections of `board.yaml`, overridden by the node's own and by its name.
fn board(root: &Path, name: &str) -> Result<String, Box<dyn std::error::Error>> {
    let mut sections = Map::new();
    for file in [root.join(BOARD), root.join(DIRECTORY).join(name).join(BOARD)] {
        if file.try_exists()? {
            let bytes = fs::read(file)?;
            check_board_settings(&bytes)?;

            let text = husk_api::decode_text(&bytes).map_err(|error| error.to_string())?;
            let mut settings = husk_api::parse_board_settings(&text)?;
            sections.extend(settings.json_mut().as_object().cloned().unwrap_or_default());
        }
    }
    sections.insert("hostname".into(), name.to_ascii_lowercase().into());

    let text = format!("{:#}\n", Value::Object(sections));
    check_board_settings(text.as_bytes())?;
    Ok(text)
}

/// Copies the shared settings at `root`, and then those of a new node.
pub(super) fn copy(root: &Path, node: Option<&NewNode>, to: &Path, advance: &mut dyn FnMut(u64)) -> io::Result<()> {
    let is_left_behind = |name: &str| {
        [DIRECTORY, REPORT, STATUS].contains(&name) || is_request(name, REQUEST) || is_request(name, reset::REQUEST)
    };
    copy_files(root, to, &is_left_behind, advance)?;

    let Some(node) = node else { return Ok(()) };
    copy_files(&root.join(node.directory()), to, &is_left_behind, advance)?;
    fs::write(to.join(BOARD), &node.board)
}

fn copy_files(
    from: &Path,
    to: &Path,
    is_skipped: &dyn Fn(&str) -> bool,
    advance: &mut dyn FnMut(u64),
) -> io::Result<()> {
    fs::create_dir_all(to)?;

    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_ascii_lowercase();
        // A laptop's trash may hold the keys of other nodes.
        if name.starts_with(['.', '$']) || is_skipped(&name) {
            continue;
        }

        let path = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_files(&entry.path(), &path, &|_| false, advance)?;
            continue;
        }

        let old = File::open(entry.path())?;
        let mut new = File::create(path)?;
        while io::copy(&mut (&old).take(CHUNK), &mut new)? > 0 {
            new.sync_data()?;
            advance(0);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::Board;

    fn partition(files: &[(&str, &str)]) -> tempfile::TempDir {
        let dir = tempfile::tempdir().expect("a directory");
        for (name, text) in files {
            let path = dir.path().join(name);
            fs::create_dir_all(path.with_file_name("")).and_then(|()| fs::write(path, text)).expect(name);
        }
        dir
    }

    #[test]
    fn each_node_gets_only_its_own_name_and_keys() -> io::Result<()> {
        let card = partition(&[
            ("Install.txt", "internal erase everything"),
            ("join.txt", "shared"),
            ("board.yaml", "keyboard: false\nwifi: {ssid: 1.10, passphrase: 01234567, country: NO}"),
            ("$RECYCLE.BIN/tls.key", "pump-8"),
            ("nodes/pump-9/credentials/tls.key", "pump-9"),
            ("nodes/pump-10/credentials/tls.key", "pump-10"),
            ("nodes/pump-10/board.yaml", "keyboard: true\nhostname: pump-9"),
        ]);

        for (name, keyboard) in [("pump-9", false), ("pump-10", true)] {
            let node = NewNode::next(card.path()).expect("a node");
            let disk = partition(&[]);
            copy(card.path(), Some(&node), disk.path(), &mut drop)?;
            fs::remove_dir_all(card.path().join(node.directory()))?;

            let mut files = Vec::from_iter(names(disk.path()));
            files.sort();
            assert_eq!(files, ["board.yaml", "credentials", "join.txt"]);
            assert_eq!(fs::read_to_string(disk.path().join("credentials/tls.key"))?, name);

            let board = Board::read(&disk.path().join(BOARD));
            assert_eq!((board.hostname.as_deref(), board.keyboard), (Some(name), Some(keyboard)));
            assert_eq!(board.wifi.expect("Wi-Fi").ssid, "1.10");
        }
        assert!(NewNode::next(card.path()).is_err_and(|error| error.contains("are installed")));
        Ok(())
    }

    #[test]
    fn shared_identity_and_invalid_settings_are_refused() {
        for (file, text, cause) in [
            ("credentials/tls.key", "", "would share"),
            ("config.yaml", "husk: {nodeName: a}", "would share"),
            ("nodes/pump-1/board.yaml", "netwrok: {}", "netwrok"),
            ("nodes/a b/join.txt", "", "not a valid name"),
        ] {
            let card = partition(&[("nodes/pump-1/join.txt", ""), (file, text)]);
            assert!(NewNode::next(card.path()).is_err_and(|error| error.contains(cause)), "{file}");
        }
    }
}
