//! A board that boots a whole card through U-Boot, and the update files for it.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::process::Command;

use husk_slots::checksums;
use husk_slots::layout::{self, SLOT_SIZE};
use husk_update::{RELEASE_FILE, Release, Slot, Status, UpdateSpec, Written, write_update};

use crate::boards::board::{Board, READY, until};
use crate::boards::kind::BOARD_SPEC;
use crate::boards::workstation::{Workstation, stdout_of};

/// Versions that are newer than that of any build.
pub(crate) const NEWER: [&str; 2] = ["1000.0.0", "1001.0.0"];

/// Returns the version on a new card.
pub(crate) fn first_version() -> String {
    BOARD_SPEC.u_boot.release.version.to_string()
}

impl Workstation {
    /// Creates a card of `size` bytes that starts with `start`. Its data partition is that of a new card image.
    pub(crate) fn card(&self, start: &[u8], size: u64) -> PathBuf {
        let path = self.path("card.img");
        let card = File::create(&path).expect("a file");
        card.set_len(size).expect("a size");
        self.make_file_system(
            &path,
            layout::DATA.start,
            &format!("{}k", (layout::DATA.end - layout::DATA.start) >> 10),
        );
        // Leave holes in the file, to save disk space.
        let zeros = vec![0; 1 << 16];
        for (index, chunk) in start.chunks(zeros.len()).enumerate().filter(|(_, chunk)| **chunk != zeros[..]) {
            card.write_all_at(chunk, (index * zeros.len()) as u64).expect("written");
        }
        path
    }

    /// Creates `VERSION.img`: the built image with another version, and with `files` replaced in its initramfs.
    pub(crate) fn slot_image(&self, version: &str, files: &[(&str, &str)]) {
        self.patched_slot_image(version, files, |_| ());
    }

    /// Like [`slot_image`](Self::slot_image), but applies `patch` to the image and to the new files first, so that the
    /// slot's checksum covers the result.
    pub(crate) fn patched_slot_image(&self, version: &str, files: &[(&str, &str)], patch: impl Fn(&mut [u8])) {
        let (spec, path) = (&BOARD_SPEC.u_boot, self.path(&format!("{version}.img")));
        let mut built = fs::read(&spec.slot).expect("a slot image");
        patch(&mut built);
        fs::write(&path, built).expect("written");
        if version == first_version() {
            return;
        }

        let image = File::options().read(true).write(true).open(&path).expect("a file");
        image.set_len(SLOT_SIZE).expect("a size");
        let copy = |args: [&str; 3]| {
            stdout_of(Command::new("mcopy").arg("-i").arg(&path).args(args).current_dir(self.path("")))
        };
        copy(["-n", "::initramfs.img", "initramfs.img"]);
        let mut initramfs = fs::read(self.path("initramfs.img")).expect("an initramfs");
        let release = release(version).to_json();
        for (name, content) in files.iter().chain(&[(RELEASE_FILE, release.as_str()), ("TRAILER!!!", "")]) {
            append_cpio_entry(&mut initramfs, name.trim_start_matches('/'), content);
        }
        patch(&mut initramfs);

        self.write(checksums::FILE, checksums::list(&[("initramfs.img", &initramfs)]));
        self.write("initramfs.img", initramfs);
        copy(["-o", "initramfs.img", "::"]);
        copy(["-o", checksums::FILE, "::"]);
        image.set_len(husk_slots::fat::used_size(&image, 0).expect("a file system")).expect("a size");
    }

    /// Creates the full update `VERSION.huskup`, as [`slot_image`](Self::slot_image) describes.
    pub(crate) fn full_update(&self, version: &str, files: &[(&str, &str)]) -> Written {
        self.slot_image(version, files);
        self.sign(&release(version), None)
    }

    /// Like [`full_update`](Self::full_update), but creates a delta against the version on a new card.
    pub(crate) fn delta_update(&self, version: &str, files: &[(&str, &str)]) -> Written {
        self.full_update(&first_version(), &[]);
        self.slot_image(version, files);
        self.sign(&release(version), Some(&first_version()))
    }

    /// Turns the image of the release's version into an update file.
    pub(crate) fn sign(&self, release: &Release, base: Option<&str>) -> Written {
        let version = &release.version.to_string();
        let file = |version: &str| self.path(&format!("{version}.huskup"));
        let (image, base) = (fs::read(self.path(&format!("{version}.img"))).expect("an image"), base.map(file));
        let key = self.path("key.pem");
        let spec = UpdateSpec { release, image: &image, base: base.as_deref(), bundles: &[], key: &key };
        write_update(&spec, &file(version)).expect("an update")
    }
}

/// Returns the description of the built image, with another version.
pub(crate) fn release(version: &str) -> Release {
    let mut release = BOARD_SPEC.u_boot.release.clone();
    release.version = version.parse().expect("a version");
    release
}

/// Appends a file in the `newc` format. It replaces an earlier one of the same name when the kernel unpacks it.
fn append_cpio_entry(archive: &mut Vec<u8>, name: &str, content: &str) {
    let fields = [1, 0o100_755, 0, 0, 1, 0, content.len(), 0, 0, 0, 0, name.len() + 1, 0];
    let header = format!("070701{}{name}\0", fields.map(|field| format!("{field:08x}")).concat());
    for part in [header.as_str(), content] {
        archive.extend_from_slice(part.as_bytes());
        archive.resize(archive.len().next_multiple_of(4), 0);
    }
}

impl Board {
    /// Creates a board with a new card. A trial ends after `trial_seconds`, and must be healthy for `settle_seconds`.
    pub(crate) fn with_slots(workstation: Workstation, trial_seconds: u32, settle_seconds: u32) -> Self {
        let update = format!("update: {{trialSeconds: {trial_seconds}, settleSeconds: {settle_seconds}}}");
        let settings = fs::read_to_string(workstation.path("data/board.yaml")).unwrap_or_default();
        let name = settings.lines().find(|line| line.starts_with("hostname:")).unwrap_or_default();
        workstation.write("data/board.yaml", format!("watchdog: {{timeoutSeconds: 45}}\n{update}\n{name}\n"));
        let card = workstation.card(&fs::read(&BOARD_SPEC.u_boot.system).expect("a system image"), layout::DATA.end);
        let mut board = Self::new(workstation);
        board.card = Some(card);
        board.use_u_boot();
        board
    }

    /// Makes subsequent boots start U-Boot.
    pub(crate) fn use_u_boot(&mut self) {
        (self.command, self.memory) = (&BOARD_SPEC.u_boot.command[..], &BOARD_SPEC.u_boot.memory[..]);
    }

    /// Returns the path of a kubeconfig with this board's address.
    pub(crate) fn remote_kubeconfig(&self) -> PathBuf {
        let kubeconfig = fs::read_to_string(self.workstation.path("kubeconfig")).expect("a kubeconfig");
        let (server, path) = (format!("https://{}", self.address.expect("a network")), self.workstation.path("remote"));
        // A command that has just been started may be reading the file.
        if !path.exists() {
            fs::write(&path, kubeconfig.replace("https://board", &server)).expect("written");
        }
        path
    }

    /// Returns a `husk update` command for this board. Paths are relative to the workstation's directory.
    pub(crate) fn update(&self, args: &str) -> Command {
        let mut husk = husk_test_support::husk::command();
        husk.arg("update").args(args.split(' ')).arg("--kubeconfig").arg(self.remote_kubeconfig());
        husk.current_dir(self.workstation.path(""));
        husk
    }

    pub(crate) fn update_status(&self) -> Status {
        serde_json::from_value(self.request("GET", "/husk/update", None).ok()).expect("a status")
    }

    /// Waits until the console contains all `texts` in this order, and then until the latest boot serves the API.
    pub(crate) fn wait_for_sequence(&self, texts: &[&str]) {
        let mut position = 0;
        for text in texts {
            position += until(text, || self.console().get(position..)?.find(text)) + text.len();
        }
        // A request that is sent to a board without an address is answered only by its timeout.
        until("the API", || {
            let console = self.console();
            let last_boot = console.rsplit("husk: booting slot").next()?;
            (last_boot.contains(READY) && last_boot.contains("10.0.2.15/24")).then_some(())
        });
    }

    /// Asserts that a slot contains exactly `VERSION.img`.
    pub(crate) fn assert_slot_holds(&self, slot: Slot, version: &str) {
        let image = fs::read(self.workstation.path(&format!("{version}.img"))).expect("an image");
        let (card, mut content) =
            (File::open(self.card.as_ref().expect("a card")).expect("a file"), vec![0; image.len()]);
        card.read_exact_at(&mut content, layout::slot_range(slot).start).expect("a slot");
        assert!(content == image, "slot {slot} does not hold version {version}");
    }

    /// Serves the workstation's files inside the emulator's isolated network, and returns the URL of an update.
    /// Every response ends after at most `limit` bytes. The offsets of the requests are appended to `offsets`.
    pub(crate) fn serve_update(&mut self, version: &str, limit: u64) -> String {
        self.workstation.write("serve.sh", format!("limit={limit}\n{}", include_str!("serve.sh")));
        self.network_options = ",guestfwd=tcp:10.0.2.100:80-cmd:sh serve.sh";
        format!("http://10.0.2.100/{version}.huskup")
    }
}
