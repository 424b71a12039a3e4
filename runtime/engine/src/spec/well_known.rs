//! The names of Linux programs that manifests commonly run.

/// The commands of the toolbox that probes and hooks use most.
const ESSENTIAL: &str = "ash bash cat curl grep ls sh sleep tar test touch wget";

/// Programs that the toolbox lacks, because they need processes, the kernel or an interpreter.
const UNAVAILABLE: &str = "dash free grpc-health-probe grpc_health_probe ifconfig ip java jq killall ksh lsof \
    mount mysqladmin netstat node openssl perl pg_isready pgrep php pidof ping pkill ps python python2 python3 \
    redis-cli ruby socat ss su sudo sysctl systemctl telnet top zsh";

/// Commands whose names occur in most modules, or that do the same in any program that implements them.
const GENERIC: &str = "[ ash bash busybox echo false sh sleep toolbox true";

/// Linux programs whose names are also natural subcommands of an application.
const VERBS: &str = "dig free ip mount node ping sync top";

/// Commands of the toolbox that fail, or only read an empty input, if they have no arguments.
const NEED_ARGUMENTS: &str = "awk basename cat chgrp chmod chown cmp cp curl cut diff dig dirname expr fold getent \
    grep head install kill ln mkdir mv nc nmeter nslookup paste printf readlink realpath rm rmdir sed seq sort stat tail \
    tar timeout touch tr truncate unlink wget which";

/// Returns whether a command always goes to the toolbox, unless the image or the pod declares it.
pub(crate) fn is_generic(program: &str) -> bool {
    is_listed(GENERIC, program)
}

/// Returns whether an application may well have a subcommand of this name.
pub(crate) fn is_verb(program: &str) -> bool {
    is_listed(VERBS, program)
}

/// Returns whether the toolbox would check and change nothing if it ran this command without input.
pub(crate) fn is_useless(program: &str, arguments: &[String]) -> bool {
    let is_operator = |word: &String| {
        matches!(&**word, "=" | "==" | "!=" | "!" | "<" | ">" | "(")
            || (word.starts_with('-') && !word.starts_with("--"))
    };
    match program {
        "test" => !arguments.iter().any(is_operator),
        _ => arguments.is_empty() && is_listed(NEED_ARGUMENTS, program),
    }
}

/// Returns whether a name or a path stands for a basic command of the toolbox.
pub(crate) fn is_essential(program: &str) -> bool {
    is_listed(ESSENTIAL, program)
}

/// Returns whether a name or a path stands for a Linux program that the toolbox lacks.
pub(crate) fn is_unavailable(program: &str) -> bool {
    is_listed(UNAVAILABLE, program)
}

fn is_listed(names: &str, program: &str) -> bool {
    let name = program.rsplit('/').next().unwrap_or(program);
    names.split(' ').any(|known| known == name)
}
