//! Tests of the limits on unpacking.

use super::*;
use crate::compression::Compression;

fn header(kind: EntryType, size: u64) -> tar::Header {
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(kind);
    header.set_size(size);
    header.set_cksum();
    header
}

/// Returns a tar archive of files with `size` bytes each.
fn tar_of(paths: &[&str], size: u64) -> tar::Builder<Vec<u8>> {
    let mut tar = tar::Builder::new(Vec::new());
    for path in paths {
        tar.append_data(&mut header(EntryType::Regular, size), path, io::repeat(1).take(size)).expect("added");
    }
    tar
}

/// Unpacks a tar archive with the given number of files and bytes remaining, and returns the error message, if any.
fn unpack_error(tar: impl Read, files: u64, bytes: u64) -> String {
    let root = tempfile::tempdir().expect("temp dir");
    let empty = Unpacker::new(root.path()).expect("opened");
    let mut unpacker = Unpacker { files: MAX_FILES - files, bytes: MAX_BYTES - bytes, ..empty };
    unpacker.add(tar, Content::Archive(Compression::None), "").err().map(|error| error.to_string()).unwrap_or_default()
}

#[test]
fn oversized_headers_are_not_read_in_full() {
    for kind in [EntryType::GNULongName, EntryType::GNULongLink, EntryType::XHeader, EntryType::XGlobalHeader] {
        let mut rest = io::repeat(b'a').take(8 * MAX_HEADERS);
        let message = unpack_error(header(kind, 3 << 30).as_bytes().chain(&mut rest), MAX_FILES, MAX_BYTES);
        assert!(message.contains("bytes of headers") && rest.limit() > 0, "{kind:?}: {message}");
    }
}

#[test]
fn path_depth_and_length_are_limited() {
    let error_for = |path: String| unpack_error(&tar_of(&[&path], 0).get_ref()[..], MAX_FILES, MAX_BYTES);
    assert_eq!(error_for("folder/".repeat(MAX_DEPTH) + "file"), "");
    assert!(error_for("folder/".repeat(MAX_DEPTH + 1) + "file").ends_with("the path is more than 64 directories deep"));
    assert_eq!(error_for("a".repeat(MAX_PATH + 1)), "a path is longer than 4096 bytes");
}

#[test]
fn files_and_parent_directories_count_once() {
    for (paths, files) in [(["a", "b", "c"], 3), (["a/b/c/d/e/f", "a/b/g", "h"], 8)] {
        let tar = tar_of(&paths, 1);
        assert_eq!(unpack_error(&tar.get_ref()[..], files, MAX_BYTES), "");
        assert!(unpack_error(&tar.get_ref()[..], files - 1, MAX_BYTES).contains("more than 200000 files"));
    }
}

#[test]
fn all_bytes_read_count_towards_the_limit() {
    const SIZE: u64 = 2 * MAX_HEADERS;
    let is_too_big = |tar: &mut dyn Read| unpack_error(tar, MAX_FILES, SIZE + 2048).contains("when it is unpacked");
    let mut tar = tar_of(&["a"], SIZE);
    assert_eq!(unpack_error(&tar.get_ref()[..], MAX_FILES, SIZE + 2048), "");
    assert!(is_too_big(&mut &tar_of(&["a", "b"], SIZE).get_ref()[..]), "files");
    assert!(is_too_big(&mut tar.get_ref().chain(io::repeat(0).take(SIZE))), "trailing data");
    let nameless = header(EntryType::Directory, 0).as_bytes().repeat(2000);
    assert!(is_too_big(&mut &nameless[..]), "headers");
    tar.append_link(&mut header(EntryType::Link, 0), "b", "a").expect("added");
    assert!(is_too_big(&mut &tar.get_ref()[..]), "hard links");
}
