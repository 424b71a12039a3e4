//! Translates rules into a filter for seccomp(2), and installs it.

use std::io;

use libc::{BPF_ABS, BPF_JEQ, BPF_JGE, BPF_JMP, BPF_JSET, BPF_LD, BPF_RET, BPF_W, c_int, c_long, sock_filter};

use crate::check;

/// This program's `AUDIT_ARCH_*`. The numbers of system calls differ between architectures.
const ARCHITECTURE: Option<u32> = match std::env::consts::ARCH.as_bytes() {
    b"x86_64" => Some(0xc000_003e),
    b"aarch64" => Some(0xc000_00b7),
    b"riscv64" => Some(0xc000_00f3),
    b"arm" => Some(0x4000_0028),
    _ => None,
};
/// The calls of x86-64's second ABI have this bit in their numbers.
const X32: u32 = 0x4000_0000;
/// Offsets in `struct seccomp_data`.
const NUMBER: u32 = 0;
const ARCH: u32 = 4;
const ARGUMENTS: u32 = 16;

/// A condition on the lower 32 bits of the argument with this index.
#[derive(Clone, Copy)]
pub(crate) enum When {
    Always,
    Equals(u32, u32),
    HasAny(u32, u32),
}

#[derive(Clone, Copy)]
pub(crate) enum Verdict {
    Allow,
    /// The call fails with this `errno`. Unlike the end of the process, that lets a library fall back to another call.
    Fail(c_int),
}

/// A list of rules, of which the first that matches applies.
#[derive(Default)]
pub(crate) struct Filter(Vec<sock_filter>);

impl Filter {
    pub(crate) fn rule(&mut self, call: c_long, when: When, verdict: Verdict) {
        let test = match when {
            When::Always => Vec::new(),
            When::Equals(index, value) => vec![load(ARGUMENTS + 8 * index), skip_unless(BPF_JEQ, value, 1)],
            When::HasAny(index, bits) => vec![load(ARGUMENTS + 8 * index), skip_unless(BPF_JSET, bits, 1)],
        };

        self.0.extend([load(NUMBER), skip_unless(BPF_JEQ, call as u32, test.len() as u8 + 1)]);
        self.0.extend(test);
        self.0.push(finish(verdict));
    }

    pub(crate) fn rules(&mut self, calls: &[c_long], verdict: Verdict) {
        calls.iter().for_each(|call| self.rule(*call, When::Always, verdict));
    }

    /// Applies the filter to this thread. `otherwise` is the verdict on the calls that no rule matches.
    pub(crate) fn install(self, otherwise: Verdict) -> io::Result<()> {
        let architecture = ARCHITECTURE.ok_or_else(|| io::Error::other("there is no filter for this architecture"))?;
        let foreign = finish(Verdict::Fail(libc::ENOSYS));
        let is_own = sock_filter { jt: 1, ..skip_unless(BPF_JEQ, architecture, 0) };
        let start = [load(ARCH), is_own, foreign, load(NUMBER), skip_unless(BPF_JGE, X32, 1), foreign];

        let mut instructions = [&start[..], &self.0, &[finish(otherwise)]].concat();
        let program = libc::sock_fprog { len: instructions.len() as u16, filter: instructions.as_mut_ptr() };
        // Before Linux 5.16, a filter would otherwise disable speculative stores, which slows guests down.
        let flags = libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW;
        // SAFETY: the program and its instructions are valid during the call, which copies them.
        check(unsafe { libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, &raw const program) })
    }
}

fn load(offset: u32) -> sock_filter {
    sock_filter { code: (BPF_LD | BPF_W | BPF_ABS) as u16, jt: 0, jf: 0, k: offset }
}

fn skip_unless(comparison: u32, value: u32, instructions: u8) -> sock_filter {
    sock_filter { code: (BPF_JMP | comparison) as u16, jt: 0, jf: instructions, k: value }
}

fn finish(verdict: Verdict) -> sock_filter {
    let k = match verdict {
        Verdict::Allow => libc::SECCOMP_RET_ALLOW,
        Verdict::Fail(errno) => libc::SECCOMP_RET_ERRNO | errno as u32,
    };
    sock_filter { code: BPF_RET as u16, jt: 0, jf: 0, k }
}
