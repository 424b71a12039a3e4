//! Finds modules in the files of `depmod`. Nothing stays in memory between two requests.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};

use super::name;

const DEPENDENCIES: &str = "modules.dep";
const ALIASES: &str = "modules.alias";
const SOFT_DEPENDENCIES: &str = "modules.softdep";

/// A directory with modules.
pub(super) struct Index<'a> {
    dir: &'a Path,
    dependencies: String,
    soft_dependencies: String,
}

impl<'a> Index<'a> {
    pub(super) fn is_in(dir: &Path) -> bool {
        dir.join(DEPENDENCIES).is_file()
    }

    pub(super) fn read(dir: &'a Path) -> Option<Self> {
        let dependencies = fs::read_to_string(dir.join(DEPENDENCIES)).ok()?;
        Some(Self {
            dir,
            dependencies,
            soft_dependencies: fs::read_to_string(dir.join(SOFT_DEPENDENCIES)).unwrap_or_default(),
        })
    }

    /// Deletes the modules and the index.
    pub(super) fn remove(self) {
        let modules = self.entries().map(|(path, _)| path);
        modules.chain([DEPENDENCIES, ALIASES]).for_each(|path| drop(fs::remove_file(self.dir.join(path))));
    }

    /// Returns each module's path, and the paths of all that it needs, in the reverse of their load order.
    fn entries(&self) -> impl Iterator<Item = (&str, &str)> {
        self.dependencies.lines().filter_map(|line| line.split_once(':'))
    }

    /// Returns the files to load for names and aliases, in order.
    pub(super) fn resolve(&self, requests: &[String]) -> Vec<PathBuf> {
        let mut order = Vec::new();
        self.add_matching(requests, &mut Vec::new(), &mut order);
        order
    }

    fn add_matching(&self, requests: &[String], visited: &mut Vec<String>, order: &mut Vec<PathBuf>) {
        if requests.is_empty() {
            return;
        }

        let mut matches: Vec<Vec<String>> = requests.iter().map(|request| vec![request.replace('-', "_")]).collect();
        let aliases = File::open(self.dir.join(ALIASES))
            .into_iter()
            .flat_map(|file| BufReader::new(file).lines().map_while(Result::ok));
        for line in aliases {
            let Some((pattern, module)) = line.strip_prefix("alias ").and_then(|rest| rest.rsplit_once(' ')) else {
                continue;
            };
            let matching = requests
                .iter()
                .zip(&mut matches)
                .filter(|(request, _)| is_match(pattern.as_bytes(), request.as_bytes()));
            matching.for_each(|(_, modules)| modules.push(module.into()));
        }

        // The order of the devices decides the numbers of their interfaces.
        matches.iter().flatten().for_each(|module| self.add(module, visited, order));
    }

    fn add(&self, module: &str, visited: &mut Vec<String>, order: &mut Vec<PathBuf>) {
        // Most requests are aliases, which contain a colon.
        if module.contains(':') || visited.iter().any(|other| other == module) {
            return;
        }
        let Some((path, needed)) = self.entries().find(|(path, _)| name(path) == module) else { return };
        visited.push(module.into());

        let mut lines = self.soft_dependencies.lines().map(|line| line.split_whitespace().skip(1));
        let soft = lines.find_map(|mut words| (words.next()? == module).then_some(words));
        let soft: Vec<String> = soft.into_iter().flatten().map(String::from).collect();
        let (before, after) = soft.split_at(soft.iter().position(|word| word == "post:").unwrap_or(soft.len()));

        needed.split_whitespace().rev().for_each(|other| self.add(&name(other), visited, order));
        // A soft dependency may be an alias.
        self.add_matching(before, visited, order);
        order.push(self.dir.join(path));
        self.add_matching(after, visited, order);
    }
}

/// Matches text against a pattern with `*`, `?` and `[…]`, as fnmatch(3) does. As for modprobe, `-` equals `_`.
pub(super) fn is_match(pattern: &[u8], text: &[u8]) -> bool {
    let mut rest = (pattern, text);
    // Where to continue if the last star has to take one more byte.
    let mut retry = None;

    // Each round consumes the pattern, or gives the last star one more byte of the text.
    loop {
        let next = match rest {
            ([], []) => return true,
            ([b'*', pattern @ ..], text) => {
                retry = text.get(1..).map(|shorter| (rest.0, shorter));
                Some((pattern, text))
            }
            ([b'[', pattern @ ..], [byte, text @ ..]) => pattern.iter().position(|end| *end == b']').and_then(|end| {
                let set = &pattern[..end];
                let is_in_range = set.windows(3).any(|range| range[1] == b'-' && (range[0]..=range[2]).contains(byte));
                (is_in_range || set.contains(byte)).then_some((&pattern[end + 1..], text))
            }),
            ([wanted, pattern @ ..], [byte, text @ ..]) => {
                let are_dashes = b"-_".contains(wanted) && b"-_".contains(byte);
                (wanted == byte || *wanted == b'?' || are_dashes).then_some((pattern, text))
            }
            _ => None,
        };
        let Some(next) = next.or_else(|| retry.take()) else { return false };
        rest = next;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_for_modprobe() {
        for (pattern, text, expected) in [
            ("pci:v00008086d*sv*bc02*", "pci:v00008086d000010D3sv00008086bc02sc00", true),
            ("pci:v00008086d*sv*bc03*", "pci:v00008086d000010D3sv00008086bc02sc00", false),
            ("usb:v1d0[0-2]*ic02", "usb:v1d01zic02ic02", true),
            ("usb:v1d0[0-24]*", "usb:v1d03", false),
            ("mdio:00??", "mdio:0011", true),
            ("of:N*T*Cfsl,imx8mm_usdhc", "of:NmmcT(null)Cfsl,imx8mm-usdhcCother", false),
            ("of:N*T*Cfsl,imx8mm_usdhcC*", "of:NmmcT(null)Cfsl,imx8mm-usdhcCother", true),
            ("a[", "ab", false),
        ] {
            assert_eq!(is_match(pattern.as_bytes(), text.as_bytes()), expected, "{pattern} {text}");
        }
    }

    #[test]
    fn modules_follow_what_they_need() {
        let dir = tempfile::tempdir().expect("a directory");
        for (file, text) in [
            (
                DEPENDENCIES,
                "k/a-1.ko.xz: k/b.ko k/c.ko\nk/b.ko: k/c.ko\nk/c.ko:\nk/phy.ko:\nk/late.ko: k/a-1.ko.xz\nk/other.ko:\n",
            ),
            (ALIASES, "# Aliases\nalias pci:v1* a_1\nalias pci:v2* other\nalias platform:late late\n"),
            (SOFT_DEPENDENCIES, "softdep a_1 pre: phy absent post: platform:late\n"),
        ] {
            fs::write(dir.path().join(file), text).expect("written");
        }

        let order =
            Index::read(dir.path()).expect("an index").resolve(&["pci:v1d7".into(), "b".into(), "unknown".into()]);
        let names: Vec<_> = order.iter().map(|path| name(&path.to_string_lossy())).collect();
        assert_eq!(names, ["c", "b", "phy", "a_1", "late"]);
    }
}
