//! The system calls that each process keeps.

use std::io;

use libc::{EPERM, c_int, c_long};

use crate::seccomp::{Filter, Verdict, When};

/// The calls that administer the machine, reach into other processes, or expose much of the kernel.
const ADMINISTRATION: &[c_long] = &[
    libc::SYS_acct,
    libc::SYS_add_key,
    libc::SYS_bpf,
    libc::SYS_chroot,
    libc::SYS_delete_module,
    libc::SYS_fanotify_init,
    libc::SYS_finit_module,
    libc::SYS_fsconfig,
    libc::SYS_fsmount,
    libc::SYS_fsopen,
    libc::SYS_fspick,
    libc::SYS_init_module,
    libc::SYS_io_uring_enter,
    libc::SYS_io_uring_register,
    libc::SYS_io_uring_setup,
    libc::SYS_kexec_load,
    libc::SYS_keyctl,
    libc::SYS_mount,
    libc::SYS_mount_setattr,
    libc::SYS_move_mount,
    libc::SYS_open_by_handle_at,
    libc::SYS_open_tree,
    libc::SYS_perf_event_open,
    libc::SYS_personality,
    libc::SYS_pidfd_getfd,
    libc::SYS_pivot_root,
    libc::SYS_process_vm_readv,
    libc::SYS_process_vm_writev,
    libc::SYS_ptrace,
    libc::SYS_quotactl,
    libc::SYS_reboot,
    libc::SYS_request_key,
    libc::SYS_setns,
    libc::SYS_swapoff,
    libc::SYS_swapon,
    libc::SYS_syslog,
    libc::SYS_umount2,
    libc::SYS_unshare,
    libc::SYS_userfaultfd,
];

const NEW_NAMESPACES: c_int = libc::CLONE_NEWCGROUP
    | libc::CLONE_NEWIPC
    | libc::CLONE_NEWNET
    | libc::CLONE_NEWNS
    | libc::CLONE_NEWPID
    | libc::CLONE_NEWUSER
    | libc::CLONE_NEWUTS;

/// The calls for memory, open descriptors and the end of the process.
const COMPUTATION: &[c_long] = &[
    libc::SYS_brk,
    libc::SYS_clock_gettime,
    libc::SYS_close,
    libc::SYS_exit,
    libc::SYS_exit_group,
    libc::SYS_futex,
    libc::SYS_getpid,
    libc::SYS_getrandom,
    libc::SYS_gettid,
    libc::SYS_lseek,
    libc::SYS_madvise,
    libc::SYS_mprotect,
    libc::SYS_mremap,
    libc::SYS_munmap,
    libc::SYS_read,
    libc::SYS_rt_sigaction,
    libc::SYS_rt_sigprocmask,
    libc::SYS_rt_sigreturn,
    libc::SYS_sched_yield,
    libc::SYS_sigaltstack,
    libc::SYS_statx,
    libc::SYS_write,
    libc::SYS_writev,
];

/// Those whose names or numbers depend on the architecture: also `clock_gettime64` and `futex_time64`, and RISC-V's
/// `riscv_hwprobe`.
#[cfg(target_pointer_width = "32")]
const NATIVE_COMPUTATION: &[c_long] = &[libc::SYS__llseek, libc::SYS_fstat64, libc::SYS_mmap2, 403, 422];
#[cfg(all(target_pointer_width = "64", not(target_arch = "riscv64")))]
const NATIVE_COMPUTATION: &[c_long] = &[libc::SYS_fstat, libc::SYS_mmap];
#[cfg(target_arch = "riscv64")]
const NATIVE_COMPUTATION: &[c_long] = &[libc::SYS_fstat, libc::SYS_mmap, 258];

/// Returns the rules that the agent and the puller share. Sockets are limited to `families`.
fn without_administration(families: &[c_int]) -> Filter {
    let mut filter = Filter::default();
    filter.rules(ADMINISTRATION, Verdict::Fail(EPERM));
    filter.rule(libc::SYS_clone, When::HasAny(0, NEW_NAMESPACES as u32), Verdict::Fail(EPERM));
    // A filter cannot read the flags of this call. The C library falls back to `clone`.
    filter.rule(libc::SYS_clone3, When::Always, Verdict::Fail(libc::ENOSYS));
    // This request would type on the console.
    filter.rule(libc::SYS_ioctl, When::Equals(1, libc::TIOCSTI as u32), Verdict::Fail(EPERM));

    for family in families {
        filter.rule(libc::SYS_socket, When::Equals(0, *family as u32), Verdict::Allow);
    }
    filter.rule(libc::SYS_socket, When::Always, Verdict::Fail(libc::EAFNOSUPPORT));
    filter
}

/// Lets a process signal itself, as `abort` does.
fn allow_own_signals(filter: &mut Filter) {
    for call in [libc::SYS_tgkill, libc::SYS_tkill] {
        filter.rule(call, When::Equals(0, std::process::id()), Verdict::Allow);
    }
}

pub(crate) fn agent() -> io::Result<()> {
    let families = [libc::AF_UNIX, libc::AF_INET, libc::AF_INET6, libc::AF_NETLINK, libc::AF_CAN];
    without_administration(&families).install(Verdict::Allow)
}

/// The puller has no Unix sockets, because the agent's would give it all rights.
pub(crate) fn puller() -> io::Result<()> {
    let mut filter = without_administration(&[libc::AF_INET, libc::AF_INET6]);
    allow_own_signals(&mut filter);
    let signals = [libc::SYS_kill, libc::SYS_tgkill, libc::SYS_tkill, libc::SYS_pidfd_send_signal];
    filter.rules(&signals, Verdict::Fail(EPERM));
    filter.rules(&[libc::SYS_execve, libc::SYS_execveat], Verdict::Fail(EPERM));
    filter.install(Verdict::Allow)
}

pub(crate) fn compiler() -> io::Result<()> {
    let mut filter = Filter::default();
    filter.rules(COMPUTATION, Verdict::Allow);
    filter.rules(NATIVE_COMPUTATION, Verdict::Allow);
    allow_own_signals(&mut filter);

    // The detection of CPU features may read a file.
    let writing = libc::O_WRONLY | libc::O_RDWR | libc::O_CREAT | libc::O_TRUNC;
    filter.rule(libc::SYS_openat, When::HasAny(2, writing as u32), Verdict::Fail(EPERM));
    filter.rule(libc::SYS_openat, When::Always, Verdict::Allow);
    filter.install(Verdict::Fail(EPERM))
}
