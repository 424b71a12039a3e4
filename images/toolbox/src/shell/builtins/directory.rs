//! Builtins for the working directory.

use std::path::{Component, Path, PathBuf};

use super::{Status, parse, print};
use crate::shell::{Shell, bytes};

/// `cd [-LP] [DIRECTORY | -]`.
pub(super) fn cd(shell: &mut Shell, args: &[String]) -> Status {
    let options = parse(args, "+LP")?;
    let target = match options.operands[..] {
        [] => shell.vars.value("HOME").unwrap_or("/"),
        ["-"] => shell.vars.value("OLDPWD").unwrap_or("."),
        [dir, ..] => dir,
    };
    let dir = resolve(&shell.path(target), options.has("P"));
    let target = target.to_owned();
    change_to(shell, dir, &target)?;
    if options.operands == ["-"] { pwd(shell, &args[..1]) } else { Ok(0) }
}

/// `pwd [-LP]`.
pub(super) fn pwd(shell: &mut Shell, args: &[String]) -> Status {
    let dir = resolve(&shell.cwd, parse(args, "+LP")?.has("P"));
    print(shell, &format!("{}\n", bytes::from_path(dir)))
}

/// `pushd DIRECTORY`.
pub(super) fn pushd(shell: &mut Shell, args: &[String]) -> Status {
    let [target] = parse(args, "+")?.operands[..] else { return Err("needs one directory".into()) };
    let old = shell.cwd.clone();
    change_to(shell, resolve(&shell.path(target), false), target)?;
    shell.directories.push(old);
    print_stack(shell)
}

/// `popd`.
pub(super) fn popd(shell: &mut Shell, args: &[String]) -> Status {
    if args.len() > 1 {
        return Err("takes no operands".into());
    }
    let dir = shell.directories.pop().ok_or("directory stack empty")?;
    change_to(shell, dir.clone(), &dir.to_string_lossy())?;
    print_stack(shell)
}

fn print_stack(shell: &Shell) -> Status {
    let stack = shell.directories.iter().chain([&shell.cwd]).rev();
    print(shell, &(stack.map(|dir| dir.to_string_lossy()).collect::<Vec<_>>().join(" ") + "\n"))
}

fn change_to(shell: &mut Shell, dir: PathBuf, name: &str) -> Result<(), String> {
    if !dir.is_dir() {
        let cause = if dir.exists() { "Not a directory" } else { "No such file or directory" };
        return Err(format!("can't cd to {name}: {cause}"));
    }
    let old = std::mem::replace(&mut shell.cwd, dir);
    shell.vars.initialize("OLDPWD", &bytes::from_path(old));
    shell.vars.initialize("PWD", &bytes::from_path(&shell.cwd));
    Ok(())
}

/// Resolves `.` and `..`, and also symlinks if `is_physical` is set.
fn resolve(path: &Path, is_physical: bool) -> PathBuf {
    if is_physical && let Ok(path) = path.canonicalize() {
        return path;
    }
    let mut clean = PathBuf::from("/");
    for component in path.components() {
        match component {
            Component::ParentDir => drop(clean.pop()),
            Component::Normal(name) => clean.push(name),
            Component::RootDir | Component::CurDir | Component::Prefix(_) => {}
        }
    }
    clean
}
