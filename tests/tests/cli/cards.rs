//! `husk card build`, with a kit whose programs are placeholders. The board tests boot real cards.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;

use husk_card::{CardImage, Files, Kit, KitInfo, Loader, parts};
use husk_slots::{BootGuard, CARD_SIZE, Partitions, read_fat_file};
use husk_update::{Release, Slot};

use crate::cli::bundles::Workspace;

pub(super) const START: &str = "kit: kit.tar.gz\nkey: release.pem\n";
const CONFIG: &str = include_str!("../../../boards/linux/rootfs/etc/husk/config.yaml");

/// Returns a workspace with a key and a kit.
pub(super) fn workspace() -> Workspace {
    let workspace = Workspace::new();
    workspace.succeeds("bundle keygen release");
    write_kit(&workspace, "kit.tar.gz", "test", "");
    workspace
}

/// Writes a kit of placeholders. `config` is appended to the section `husk` of its configuration.
pub(super) fn write_kit(workspace: &Workspace, name: &str, board: &str, config: &str) {
    let release = Release::new(board, "1.0.0".parse().expect("a version"), true);
    let info = KitInfo::new(release, "x86_64".into(), Loader::UBoot, String::new(), 0);

    let names = [parts::KERNEL, parts::BASE, parts::BOOT_MODULES, "root/init", "loader/boot.scr"];
    let mut files = Files::from(names.map(|name| (name.into(), name.into())));
    files.insert("root/etc/husk/config.yaml".into(), format!("{CONFIG}{config}").into());
    Kit { info, files }.write(&workspace.path(name)).expect("a kit");
}

/// Returns the content of the card's settings partition.
fn settings(workspace: &Workspace) -> String {
    let card = File::open(workspace.path("out/card.img")).expect("a card");
    let partitions = Partitions::read(&card, CARD_SIZE).expect("a table");
    assert_eq!(
        read_fat_file(&card, partitions.loader.range.start, b"BOOT    SCR", 15),
        Some(b"loader/boot.scr".into())
    );

    let features = read_fat_file(&card, partitions.loader.range.start, b"FEATURES   ", 512);
    assert_eq!(features, Some(b"merge-config\n".into()));

    let mut start = vec![0; 1 << 20];
    std::os::unix::fs::FileExt::read_exact_at(&card, &mut start, partitions.settings.expect("a partition").range.start)
        .expect("read");
    String::from_utf8_lossy(&start).into_owned()
}

#[test]
fn secrets_are_on_the_card_and_not_in_the_update() {
    let workspace = workspace();
    workspace.write("plain.yaml", START);
    workspace.succeeds("card build plain.yaml -o plain");

    let join = format!(
        "kubeadm join 10.0.0.1:6443 --token abcdef.0123456789abcdef --discovery-token-ca-cert-hash sha256:{:064}",
        0
    );
    let rest = "wifi: {ssid: 1.10, passphrase: 01234567, country: NO}\nproxy: http://a:hush@proxy:3128\n\
                pods: [web.yaml]\nimages: {'registry.example/app:1': app.wat}";
    workspace.write("card.yaml", &format!("\u{feff}{START}join: {join}\n{rest}").replace('\n', "\r\n"));
    let output = workspace.husk("card build card.yaml -o out");
    assert!(output.code == 0 && output.err.contains("compiling the pods for x86_64"), "{output:?}");

    let settings = settings(&workspace);
    for text in [
        join.as_str(),
        "1.10",
        "01234567",
        "NO",
        "a:hush@proxy",
        "requireSignedBundles",
        "BEGIN PUBLIC KEY",
        "name: web",
    ] {
        assert!(settings.contains(text), "{text}");
    }
    assert!(!settings.contains("PRIVATE KEY"));
    for name in ["out/card.img", "out/test-1.0.0.huskup"] {
        assert_eq!(workspace.path(name).metadata().expect("a file").mode() & 0o077, 0, "{name}");
    }
    let [plain, update] =
        ["plain", "out"].map(|dir| fs::read(workspace.path(dir).join("test-1.0.0.huskup")).expect("an update"));
    assert_eq!(plain, update);
}

#[test]
fn console_password_is_a_reproducible_salted_hash() {
    let workspace = workspace();
    let build = |hostname: &str| {
        workspace.write("card.yaml", &format!("{START}hostname: {hostname}\nconsolePassword: correct horse"));
        workspace.succeeds("card build card.yaml -o out");
        let files = CardImage::open(&workspace.path("out/card.img")).expect("readable").expect("a card").settings();
        String::from_utf8(files.expect("its settings")["console-password.txt"].clone()).expect("text")
    };

    let hash = build("pump-1");
    assert!(hash.starts_with("pbkdf2_sha256$600000$") && !settings(&workspace).contains("horse"), "{hash}");
    assert_eq!(build("pump-1"), hash);
    assert_ne!(build("pump-2"), hash);
}

#[test]
fn wrong_description_names_the_field_and_keeps_the_earlier_card() {
    let workspace = workspace();
    workspace.write("card.yaml", &format!("{START}hostname: earlier"));
    workspace.succeeds("card build card.yaml -o out");
    workspace.succeeds("bundle build web.yaml --image app=app.wat -o unsigned.tar");
    fs::create_dir_all(workspace.path("fleet/pump-1")).expect("created");
    fs::create_dir(workspace.path("numeric")).expect("created");
    workspace.write("numeric/board.yaml", "hostname: 0089");
    for name in ["board", "config"] {
        fs::create_dir_all(workspace.path(&format!("bad-{name}/pump-1"))).expect("created");
        workspace.write(&format!("bad-{name}/pump-1/{name}.yaml"), "maxPod: 3");
    }

    for (line, cause) in [
        ("netwrok: {}", "`network`"),
        ("network: {interfaces: [{mac: eth0}]}", "network.interfaces[0].mac"),
        ("network: {address: 10.0.0.300/24}", "network.address"),
        ("config: {maxPod: 3}", "maxPod"),
        ("config: [a]", "config: expected fields"),
        ("config: missing.yaml", "config: missing.yaml"),
        ("config: bad-config/pump-1/config.yaml", "maxPod"),
        ("proxy: 'ftp://'", "httpsProxy"),
        ("join: kubeadm join 10.0.0.1:6443", "token"),
        ("install: mmcblk0", "erase everything"),
        ("install: mmcblk0 erase everything", "only a UEFI card"),
        ("nodes: fleet\nhostname: a", "all nodes would share `hostname`"),
        ("nodes: fleet\nconfig: {husk: {nodeName: a}}", "all nodes would share `husk.nodeName`"),
        ("nodes: fleet/pump-1", "is empty"),
        ("nodes: out", "not a directory"),
        ("nodes: bad-board", "pump-1: board.yaml"),
        ("nodes: bad-config", "maxPod"),
        ("nodes: fleet", "only a UEFI card"),
        ("console: ttyS0", "Screen"),
        ("consolePassword: short", "at least 8 characters"),
        ("consolePassword: Straßenbahn", "US keyboard"),
        ("proxy: http://a:hush@proxy:3128\nsecureBoot: {key: a, certificate: b}", "settings document"),
        ("config: {husk: {otlp: {headers: {a: b}}}}\nsecureBoot: {key: a, certificate: b}", "settings document"),
        ("version: one", "version"),
        ("version: 1.10", "line 3: version: YAML reads"),
        ("hostname: 0042", "line 3: hostname: YAML reads"),
        (
            "config: {husk: {cluster: {nodeLabels: {rev: 1.10}}}}",
            "line 3: config.husk.cluster.nodeLabels.rev: YAML reads",
        ),
        ("config: {husk: {otlp: {headers: {X-Key: 0x1f}}}}", "X-Key: YAML reads"),
        ("settings: numeric", "board.yaml: line 1: hostname: YAML reads"),
        ("pods: [missing.yaml]", "missing.yaml"),
        ("bundles: [unsigned.tar]", "sign it"),
        ("trustedKeys: [release.pem]", "private key"),
        ("kernel: {modules: .}", "kernel.image"),
        ("kernel: {image: app.wat, modules: .}", "modules.dep"),
        ("deviceTrees: [other.dtb]", "neither a file nor"),
        ("deviceTrees: [app.wat]", "not a compiled device tree"),
        ("rootFiles: {../a: app.wat}", "not a valid path"),
        ("slotFiles: {a: /dev/zero}", "not a regular file"),
        ("secureBoot: {key: release.pem, certificate: app.wat}", "openssl req"),
        ("vendorLoaders: [{file: app.wat, offset: 0}]", "vendorLoaders"),
    ] {
        workspace.write("card.yaml", &format!("{START}{line}"));
        let error = workspace.rejects("card build card.yaml -o out");
        assert!(error.contains(cause), "{line}: {error}");
    }
    assert!(workspace.rejects("card build card.yaml --kit web.yaml").contains("not a complete kit"));
    assert!(settings(&workspace).contains("earlier"));
}

#[test]
fn layout_4_opens() {
    let workspace = Workspace::new();
    let mut tar = std::process::Command::new("tar");
    tar.args(["-xf", concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/cards-4.tar.gz"), "-C"]).arg(workspace.path(""));
    assert!(tar.status().expect("tar starts").success());

    for name in ["image.img", "booted-512.img", "booted-4096.img"] {
        let card = File::open(workspace.path(name)).expect("a card");
        assert_eq!(Partitions::read(&card, CARD_SIZE).expect("a table").slot(Slot::B).range, 304 << 20..560 << 20);
        let (id, _) = husk_slots::DiskId::read(&card, CARD_SIZE).expect("a table");
        assert_eq!(id.is_unique(), name != "image.img");
    }
}

#[test]
fn layout_3_opens() {
    let workspace = Workspace::new();
    let mut tar = std::process::Command::new("tar");
    tar.args(["-xf", concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/v3/cards.tar.gz"), "-C"]).arg(workspace.path(""));
    assert!(tar.status().expect("tar starts").success());

    for (name, slot_b, data) in [("mbr.img", 260, 6), ("gpt.img", 304, 4)] {
        let card = File::options().read(true).write(true).open(workspace.path(name)).expect("a card");
        let partitions = Partitions::read(&card, CARD_SIZE).expect("a table");
        assert_eq!(partitions.slot(Slot::B).range, slot_b << 20..(slot_b + 256) << 20);
        assert_eq!((partitions.data.number, partitions.data.range.start), (data, 640 << 20));
        assert_eq!(partitions.settings.map(|settings| settings.number), Some(5));

        if let Some(guard) = partitions.states.map(BootGuard) {
            guard.request_trial(&card, Slot::B).expect("requested");
            assert_eq!([guard.booted(&card), guard.committed(&card).expect("readable")], [Slot::B, Slot::A]);
        }
    }
}
