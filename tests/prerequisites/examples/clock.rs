//! An `LD_PRELOAD` library with which a test can change the clocks, the boot ID and the flushes of one process, without
//! privileges and without affecting other processes.
//!
//! * `HUSK_TEST_WALL` names a file that contains the wall clock offset in seconds.
//! * `HUSK_TEST_BOOT` names a file that is opened instead of the kernel's boot ID.
//! * `HUSK_TEST_SPEED` is a factor by which the clocks have run faster since boot. The timeouts of Tokio and of the
//!   standard library shrink to match. CPU clocks and the kernel's own timers keep their speed.
//! * `HUSK_TEST_FLUSH_MS` is the minimum duration of `fsync` and `fdatasync`. As on one disk, they take turns.
//! * `HUSK_TEST_FLUSH_GATE` names a Unix socket. If that exists, each flush of the store's files connects, and waits
//!   until the peer closes.

use std::ffi::{CStr, CString, c_char, c_int, c_long, c_void};
use std::io::Read as _;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::net::UnixStream;
use std::ptr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicPtr, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use libc::{clockid_t, timespec};

const BOOT_ID: &CStr = c"/proc/sys/kernel/random/boot_id";

/// Returns the C library's function with this name and type. It takes no lock, because locks call [`syscall`].
macro_rules! original {
    ($name:literal, $type:ty) => {{
        static ADDRESS: AtomicPtr<c_void> = AtomicPtr::new(ptr::null_mut());
        if ADDRESS.load(Ordering::Relaxed).is_null() {
            ADDRESS.store(libc::dlsym(libc::RTLD_NEXT, $name.as_ptr()), Ordering::Relaxed);
        }
        std::mem::transmute::<*mut c_void, $type>(ADDRESS.load(Ordering::Relaxed))
    }};
}

/// Overrides the C library's `clock_gettime`.
///
/// # Safety
/// The requirements of the C library's function apply.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
    let Some(real) = real_time(clock) else { return -1 };

    let shown = match clock {
        libc::CLOCK_MONOTONIC | libc::CLOCK_BOOTTIME => to_timespec(real * speed()),
        libc::CLOCK_REALTIME => {
            let gained = real_time(libc::CLOCK_BOOTTIME).unwrap_or_default() * (speed() - 1);
            let mut wall = to_timespec(real + gained);
            wall.tv_sec += wall_offset();
            wall
        }
        _ => to_timespec(real),
    };

    // SAFETY: the caller passes a writable `timespec`.
    unsafe { time.write(shown) };
    0
}

/// Overrides the C library's `epoll_wait`, in which Tokio waits for its timers.
///
/// # Safety
/// The requirements of the C library's function apply.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn epoll_wait(epoll: c_int, events: *mut libc::epoll_event, max: c_int, millis: c_int) -> c_int {
    let millis = u32::try_from(millis).map_or(millis, |millis| millis.div_ceil(speed()).cast_signed());

    // SAFETY: the pointer is forwarded unchanged.
    unsafe { libc::epoll_pwait(epoll, events, max, millis, ptr::null()) }
}

/// Overrides the C library's `clock_nanosleep`, in which threads sleep.
///
/// # Safety
/// The requirements of the C library's function apply.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn clock_nanosleep(
    clock: clockid_t,
    flags: c_int,
    time: *const timespec,
    left: *mut timespec,
) -> c_int {
    type Sleep = unsafe extern "C" fn(clockid_t, c_int, *const timespec, *mut timespec) -> c_int;

    // SAFETY: the type is that of the C function, and the caller passes valid pointers.
    unsafe { original!(c"clock_nanosleep", Sleep)(clock, flags, &shortened(*time), left) }
}

/// Overrides the C library's `syscall`, through which channels and condition variables wait on a futex. The original
/// is variadic, like that of [`open64`].
///
/// # Safety
/// The requirements of the C library's function apply.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn syscall(
    number: c_long,
    first: usize,
    operation: usize,
    third: usize,
    timeout: *const timespec,
    fifth: usize,
    sixth: usize,
) -> c_long {
    type Syscall = unsafe extern "C" fn(c_long, ...) -> c_long;

    let is_wait = matches!(operation as c_int & !libc::FUTEX_PRIVATE_FLAG, libc::FUTEX_WAIT | libc::FUTEX_WAIT_BITSET);
    let has_timeout = number == libc::SYS_futex && is_wait && !timeout.is_null();
    // SAFETY: the fourth argument of these operations points to a `timespec`.
    let shorter = has_timeout.then(|| shortened(unsafe { *timeout }));
    let timeout = shorter.as_ref().map_or(timeout, ptr::from_ref);

    // SAFETY: the arguments are forwarded unchanged, or with a replacement timeout that outlives the call.
    unsafe { original!(c"syscall", Syscall)(number, first, operation, third, timeout, fifth, sixth) }
}

/// Overrides the C library's `open64`. The original is variadic, but on the supported architectures a fixed `mode`
/// parameter has the same calling convention.
///
/// # Safety
/// The requirements of the C library's function apply.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn open64(path: *const c_char, flags: c_int, mode: libc::mode_t) -> c_int {
    // SAFETY: the caller passes a NUL-terminated path.
    let is_boot_id = unsafe { CStr::from_ptr(path) } == BOOT_ID;
    let other = std::env::var_os("HUSK_TEST_BOOT").filter(|_| is_boot_id);
    let other = other.and_then(|other| CString::new(other.into_vec()).ok());
    let path = other.as_ref().map_or(path, |other| other.as_ptr());
    // SAFETY: the arguments are forwarded unchanged, or with a replacement path that outlives the call.
    let result = unsafe { libc::syscall(libc::SYS_openat, libc::AT_FDCWD, path, flags, mode) };
    c_int::try_from(result).unwrap_or(-1)
}

/// Overrides the C library's `fsync`.
#[unsafe(no_mangle)]
pub extern "C" fn fsync(file: c_int) -> c_int {
    flush(libc::SYS_fsync, file)
}

/// Overrides the C library's `fdatasync`.
#[unsafe(no_mangle)]
pub extern "C" fn fdatasync(file: c_int) -> c_int {
    flush(libc::SYS_fdatasync, file)
}

fn flush(call: c_long, file: c_int) -> c_int {
    static DISK: Mutex<()> = Mutex::new(());

    if let Some(socket) = std::env::var_os("HUSK_TEST_FLUSH_GATE")
        && let Ok(path) = std::fs::read_link(format!("/proc/self/fd/{file}"))
        && path.file_stem().is_some_and(|stem| stem == "state")
        && let Ok(mut gate) = UnixStream::connect(socket)
    {
        let _ = gate.read_to_end(&mut Vec::new());
    }

    let millis = std::env::var("HUSK_TEST_FLUSH_MS").ok().and_then(|text| text.parse().ok());
    let _turn = millis.map(|_| DISK.lock());
    let end = millis.map(|millis| Instant::now() + Duration::from_millis(millis));
    // SAFETY: the call takes no pointers.
    if unsafe { libc::syscall(call, file) } < 0 {
        return -1;
    }

    if let Some(end) = end {
        std::thread::sleep(end.saturating_duration_since(Instant::now()));
    }
    0
}

fn wall_offset() -> libc::time_t {
    let file = std::env::var_os("HUSK_TEST_WALL");
    let text = file.and_then(|file| std::fs::read_to_string(file).ok());
    text.and_then(|text| text.trim().parse().ok()).unwrap_or(0)
}

fn speed() -> u32 {
    static SPEED: AtomicU32 = AtomicU32::new(0);

    if SPEED.load(Ordering::Relaxed) == 0 {
        let configured = std::env::var("HUSK_TEST_SPEED").ok().and_then(|text| text.parse().ok());
        SPEED.store(configured.unwrap_or(1).max(1), Ordering::Relaxed);
    }
    SPEED.load(Ordering::Relaxed)
}

fn real_time(clock: clockid_t) -> Option<Duration> {
    type GetTime = unsafe extern "C" fn(clockid_t, *mut timespec) -> c_int;

    let mut time = to_timespec(Duration::ZERO);
    // SAFETY: the type is that of the C function, which writes one `timespec`.
    let result = unsafe { original!(c"clock_gettime", GetTime)(clock, &raw mut time) };
    (result == 0).then(|| to_duration(time))
}

/// Converts a duration, or a deadline on the fast monotonic clock, to real time.
fn shortened(time: timespec) -> timespec {
    to_timespec(to_duration(time) / speed())
}

fn to_duration(time: timespec) -> Duration {
    Duration::new(time.tv_sec.try_into().unwrap_or(0), time.tv_nsec.try_into().unwrap_or(0))
}

fn to_timespec(time: Duration) -> timespec {
    timespec { tv_sec: time.as_secs().try_into().unwrap_or(libc::time_t::MAX), tv_nsec: time.subsec_nanos().into() }
}
