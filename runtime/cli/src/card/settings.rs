//! Turns a description into the files that a board takes from its settings partition.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use husk_card::{Files, Kit, Loader, parts, read_file, read_tree};
use husk_images::bundle::{Bundle, PrivateKey, PublicKey, Trust, sign_with};
use husk_util::pem;
use serde_json::{Value, json};

use super::description::{Description, check_file_spelling, parse_config};
use super::{Progress, console_password};
use crate::bundle::Build;
use crate::manifest::hidden;
use crate::spelling;

pub(super) const CONFIG: &str = "config.yaml";
const KEYS: &str = "trust.d/";
/// The directory of the initramfs with the default settings.
const IN_SYSTEM: &str = "etc/husk/";
/// The start of an Ed25519 key in DER (RFC 8410).
const KEY_PREFIX: &[u8] = b"\x30\x2a\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00";

/// The owner's files.
pub(super) struct Settings {
    /// Those for the settings partition.
    pub(super) partition: Files,
    /// Those for the initramfs of a verified system, which takes its keys and its configuration from nowhere else.
    pub(super) system: Files,
}

pub(super) fn gather(description: &Description, kit: &Kit, key: &PrivateKey, progress: &Progress) -> Result<Settings> {
    let mut files = description.settings.as_deref().map(read_tree).transpose()?.unwrap_or_default();
    check_spelling(&files).context("settings")?;
    if !description.board.is_empty() {
        add(&mut files, "board.yaml", board(&description.board)?)?;
    }
    if let Some(request) = &description.install {
        let is_confirmed = request.split_whitespace().skip(1).eq(["erase", "everything"]);
        ensure!(is_confirmed, "install: this erases a disk; confirm it, as in `install: internal erase everything`");
        ensure!(kit.info.loader == Loader::Uefi, "install: only a UEFI card installs itself; remove the setting");
        let machines = if description.nodes.is_some() { "every" } else { "the first" };
        crate::out::err(format_args!(
            "warning: this card erases a disk of {machines} machine that boots it, without a question"
        ));
        add(&mut files, "install.txt", format!("{request}\n").into_bytes())?;
    }
    if let Some(command) = &description.join {
        #[cfg(feature = "cluster")]
        husk_cluster::Bootstrap::parse(command.as_bytes(), Path::new("join"))?;
        add(&mut files, "join.txt", format!("{command}\n").into_bytes())?;
    }
    if let Some(password) = &description.console_password {
        let identity = [&key.public().as_bytes()[..], files.get("board.yaml").map_or(&[][..], Vec::as_slice)].concat();
        add(&mut files, console_password::FILE, console_password::hash(password, &identity)?.into_bytes())?;
    }
    for (name, content) in description.credentials.as_deref().map(read_tree).transpose()?.unwrap_or_default() {
        add(&mut files, &format!("credentials/{name}"), content)?;
    }

    let config = config(description, kit)?;
    if let Some(config) = &config {
        add(&mut files, CONFIG, serde_saphyr::to_string(config)?.into_bytes())?;
        check_config(&files[CONFIG])?;
    }

    if let Some(dir) = &description.nodes {
        add_nodes(&mut files, dir, description).context("nodes")?;
        ensure!(kit.info.loader == Loader::Uefi, "nodes: only a UEFI card installs itself; remove the setting");
    }

    let mut trust = Trust::default();
    let others = description.trusted_keys.iter().map(|path| PublicKey::read(path));
    for key in others.chain([Ok(key.public())]) {
        let key = key?;
        let text = pem::encode("PUBLIC KEY", &[KEY_PREFIX, key.as_bytes()].concat());
        files.insert(format!("{KEYS}{:.16}.pem", key.id().hex()), text.into_bytes());
        trust.add(key);
    }

    let trust = trust.signed_only(true);
    for path in &description.bundles {
        let remedy = "sign it with the card's key, or list its key in trustedKeys";
        trust.check(&Bundle::open(path)?).with_context(|| format!("bundles: {remedy}"))?;
        add(&mut files, &format!("bundles/{}", path.file_name().unwrap_or_default().display()), read_file(path)?)?;
    }
    if !description.pods.is_empty() || !description.images.is_empty() {
        progress.step(format_args!("compiling the pods for {}", kit.info.code));
        add(&mut files, "bundles/card.tar", pods(description, kit, &config.unwrap_or_default(), key)?)?;
    }

    let is_in_system = |path: &String| description.secure_boot.is_some() && (path == CONFIG || path.starts_with(KEYS));
    let (system, partition): (Files, Files) = files.into_iter().partition(|(path, _)| is_in_system(path));
    let system = system.into_iter().map(|(path, content)| (format!("{IN_SYSTEM}{path}"), content)).collect();
    Ok(Settings { partition, system })
}

/// Adds the directory of each machine that the card will install.
fn add_nodes(files: &mut Files, dir: &Path, description: &Description) -> Result<()> {
    for (is_set, field) in [
        (description.board.contains_key("hostname"), "hostname"),
        (description.config.as_ref().is_some_and(|it| !it["husk"]["nodeName"].is_null()), "husk.nodeName"),
        (files.contains_key("credentials/tls.key"), "credentials"),
    ] {
        ensure!(!is_set, "all nodes would share `{field}`; remove it, and give each node's directory its own");
    }

    let before = files.len();
    for entry in dir.read_dir().with_context(|| dir.display().to_string())? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if name.starts_with('.') {
            continue;
        }
        ensure!(path.is_dir(), "{}: not a directory; move it elsewhere", path.display());

        // This also keeps an empty directory on the card.
        let named = board(&serde_json::Map::from_iter([("hostname".into(), name.as_ref().into())]))?;
        let mut own = read_tree(&path)?;
        check_spelling(&own).with_context(|| name.to_string())?;
        own.entry("board.yaml".into()).or_insert(named);
        complete_node(&mut own, files, description).with_context(|| name.to_string())?;

        for (file, content) in own {
            add(files, &format!("nodes/{name}/{file}"), content)?;
        }
    }

    ensure!(files.len() > before, "{} is empty; create a directory in it for each node", dir.display());
    Ok(())
}

/// Checks the files of one node, and merges its configuration into the shared one, which it replaces on the disk.
fn complete_node(own: &mut Files, shared: &Files, description: &Description) -> Result<()> {
    #[cfg(target_os = "linux")]
    husk_init::check_board_settings(&own["board.yaml"]).map_err(anyhow::Error::msg).context("board.yaml")?;

    let Some(content) = own.get_mut(CONFIG) else { return Ok(()) };
    ensure!(description.secure_boot.is_none(), "a verified board has {CONFIG} in its signed system; remove the file");

    let mut config = json!({});
    for bytes in shared.get(CONFIG).into_iter().chain([&*content]) {
        let fields = parse_config(bytes).context(CONFIG)?;
        if !fields.is_null() {
            merge(&mut config, &fields);
        }
    }

    *content = serde_saphyr::to_string(&config)?.into_bytes();
    check_config(content)
}

/// Fails if YAML changes a value in the settings files of a directory.
fn check_spelling(files: &Files) -> Result<()> {
    if let Some(content) = files.get("board.yaml") {
        check_file_spelling(content, spelling::check_board).context("board.yaml")?;
    }
    files.get(CONFIG).map_or(Ok(()), |content| check_file_spelling(content, spelling::check_config).context(CONFIG))
}

fn add(files: &mut Files, name: &str, content: Vec<u8>) -> Result<()> {
    ensure!(files.insert(name.into(), content).is_none(), "two settings provide {name}; remove one of them");
    Ok(())
}

fn board(fields: &serde_json::Map<String, Value>) -> Result<Vec<u8>> {
    let content = serde_saphyr::to_string(fields)?.into_bytes();
    // Elsewhere, the board checks the file, and leaves a report.
    #[cfg(target_os = "linux")]
    husk_init::check_board_settings(&content).map_err(|error| anyhow::anyhow!(without_line(&error)))?;
    Ok(content)
}

/// Returns the kit's configuration with the description's changes, or `None` if there are none.
fn config(description: &Description, kit: &Kit) -> Result<Option<Value>> {
    let changes = [
        description.proxy.as_ref().map(|url| json!({"husk": {"network": {"httpsProxy": url}}})),
        description.no_proxy.as_ref().map(|list| json!({"husk": {"network": {"noProxy": list}}})),
        description.secure_boot.as_ref().map(|_| json!({"husk": {"trustedKeys": [format!("/{IN_SYSTEM}trust.d")]}})),
    ];
    let changes: Vec<_> = description.config.iter().chain(changes.iter().flatten()).collect();
    if changes.is_empty() {
        return Ok(None);
    }
    ensure!(
        changes[0].is_object(),
        "config: expected fields of a KubeletConfiguration, or the path of a file with them"
    );

    let default = String::from_utf8_lossy(kit.file(&format!("{}{IN_SYSTEM}{CONFIG}", parts::ROOT))?);
    let mut config =
        husk_api::Settings::parse(&default).context("the kit is damaged; get a new copy")?.json_mut().take();
    changes.into_iter().for_each(|change| merge(&mut config, change));

    let proxies = ["httpProxy", "httpsProxy"].map(|name| config["husk"]["network"][name].as_str());
    let has_headers = config["husk"]["otlp"]["headers"].as_object().is_some_and(|headers| !headers.is_empty());
    let has_secret = has_headers || proxies.iter().flatten().any(|url| url.contains('@'));
    ensure!(
        description.secure_boot.is_none() || !has_secret,
        "secureBoot: a proxy's password or husk.otlp.headers would be readable in the signed system and its updates; \
         move the setting into a settings document (`husk fleet sign`)"
    );
    Ok(Some(config))
}

fn merge(target: &mut Value, change: &Value) {
    match (target, change) {
        (Value::Object(target), Value::Object(fields)) => {
            fields.iter().for_each(|(name, value)| merge(target.entry(name).or_insert(Value::Null), value));
        }
        (target, _) => *target = change.clone(),
    }
}

#[cfg(target_os = "linux")]
fn check_config(content: &[u8]) -> Result<()> {
    let parsed = husk_agent::Configuration::from_yaml(&String::from_utf8_lossy(content));
    parsed.map(drop).map_err(|error| anyhow::anyhow!("config: {}", without_line(&error.to_string())))
}

#[cfg(not(target_os = "linux"))]
fn check_config(_: &[u8]) -> Result<()> {
    Ok(())
}

/// Removes the line of a generated file from a message.
fn without_line(message: &str) -> String {
    let rest = message.strip_prefix("line ").and_then(|rest| rest.split_once(": "));
    rest.map_or(message, |(_, rest)| rest).to_owned()
}

/// Reports the names that the card does not define. The build reports all other problems.
#[cfg(target_os = "linux")]
fn check_names(files: &[PathBuf], description: &Description, config: &Value) -> Result<()> {
    let read = |path: &PathBuf| {
        let (file, text) = (path.display().to_string(), crate::manifest::read_text(path).ok()?);
        let manifest = crate::manifest::reader(husk_api::manifest::Audience::Agent).read(&text, &file);
        Some((file, manifest))
    };
    let manifests = Vec::from_iter(files.iter().filter_map(read));

    // The directory of a node may add peripherals.
    let mut errors = Vec::new();
    if let (Ok(configuration), None) = (husk_agent::Configuration::from_yaml(&config.to_string()), &description.nodes) {
        errors.extend(
            manifests.iter().flat_map(|(file, it)| crate::check::peripherals::unknown(it, file, &configuration)),
        );
    }

    crate::check::problems(&crate::check::names::misspelt(&manifests), &errors);
    ensure!(errors.is_empty(), "pods: correct the errors above");
    Ok(())
}

/// Returns a signed bundle with the pods and the images.
fn pods(description: &Description, kit: &Kit, config: &Value, key: &PrivateKey) -> Result<Vec<u8>> {
    let mut files = Vec::new();
    for path in &description.pods {
        files.extend(manifests(path, &description.pods)?);
    }

    #[cfg(target_os = "linux")]
    check_names(&files, description, config)?;

    let dir = tempfile::tempdir().context("cannot create a temporary directory")?;
    let path = dir.path().join("card.tar");
    let images = description.images.clone().into_iter().collect();
    if Build::for_card(files, images, &kit.info.code, &config["husk"], path.clone()).write()?.is_none() {
        bail!("pods: correct the errors above");
    }

    // Without a time, the same description gives the same card, and the bundle is older than any that is signed later.
    sign_with(&path, std::slice::from_ref(key), None)?;
    Ok(read_file(&path)?)
}

/// Returns a file, or the manifests in a directory. Prints a warning for each hidden one, which is left out
/// unless it is among the `named` paths.
fn manifests(path: &Path, named: &[PathBuf]) -> Result<Vec<PathBuf>> {
    // The builder explains that a bundle is not a directory of manifests.
    let entries = path.read_dir().ok().filter(|_| !husk_images::is_layout(path));
    let Some(entries) = entries else { return Ok(vec![path.to_owned()]) };

    let is_manifest = |name: &str| [".yaml", ".yml", ".json"].iter().any(|end| name.ends_with(end));
    let entries = entries.flatten().filter(|entry| is_manifest(&entry.file_name().to_string_lossy().to_lowercase()));

    let mut files: Vec<_> = entries.map(|entry| entry.path()).collect();
    files.sort();

    let omitted = files
        .extract_if(.., |file| hidden::is_hidden(file))
        .filter(|file| !named.contains(file))
        .map(|file| hidden::omitted_file(&file));
    crate::check::problems(&Vec::from_iter(omitted), &[]);

    ensure!(!files.is_empty(), "pods: {} has no .yaml or .json file; name another directory", path.display());
    Ok(files)
}
