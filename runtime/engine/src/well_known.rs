//! The names of Linux programs that manifests commonly run. A guest's entry module does not implement them.

/// The commands of the toolbox that probes and hooks use most.
const ESSENTIAL: &str = "ash bash cat curl grep ls sh sleep tar test touch wget";

/// Programs that the toolbox lacks, because they need processes, the kernel or an interpreter.
const UNAVAILABLE: &str = "dash dig free grpc-health-probe grpc_health_probe ifconfig ip java jq killall ksh lsof \
    mount mysqladmin netstat node openssl perl pg_isready pgrep php pidof ping pkill ps python python2 python3 \
    redis-cli ruby socat ss su sudo sysctl systemctl telnet top zsh";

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
