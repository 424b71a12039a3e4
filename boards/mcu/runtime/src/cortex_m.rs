//! Support for Cortex-M4, Cortex-M7, and Cortex-M33 in the Secure state.
//!
//! The agent and its fibers run on the process stack and exception handlers on a separate one, so that a handler can
//! run after a stack overflow. The CPU guards the end of the agent's stack and of the running fiber's stack.

#[cfg_attr(not(armv8m), path = "cortex_m/v7m.rs")]
#[cfg_attr(armv8m, path = "cortex_m/v8m.rs")]
mod guards;

use core::arch::{asm, naked_asm};
use core::cell::{Cell, RefCell};

use cortex_m::peripheral::syst::SystClkSource;
use cortex_m::peripheral::{NVIC, SCB, SYST};
use cortex_m_rt::exception;
use critical_section::{Mutex, with};
use heapless::Deque;
use husk_mcu::{Clock, Processor as _, Watchdog};
use husk_mcu_wire::frame::MAX_FRAME;
use husk_mcu_wire::message::Cause;

pub(crate) use self::guards::guard;
use crate::{Core, faults};

/// Timeout of the [`Ticks`] watchdog in milliseconds.
const WATCHDOG_TIMEOUT_MS: u64 = 8000;

/// Full access to the coprocessors 10 and 11, the register that grants it, and the one that controls the saving of their state.
const FPU_ACCESS: u32 = 0xf << 20;
const CPACR: *mut u32 = 0xe000_ed88_usize as _;
const FPCCR: *mut u32 = 0xe000_ef34_usize as _;

static mut HANDLER_STACK: [u64; 96] = [0; _];
static MILLIS: Mutex<Cell<u64>> = Mutex::new(Cell::new(0));
static FED: Mutex<Cell<u64>> = Mutex::new(Cell::new(0));
static RECEIVED: Mutex<RefCell<Deque<u8, MAX_FRAME>>> = Mutex::new(RefCell::new(Deque::new()));

/// Sets up the stacks, the stack guard and the clock for a CPU running at `hertz`, and enables the console interrupt.
///
/// # Panics
/// Panics if called twice.
pub fn start(hertz: u32, console_interrupt: usize) {
    unsafe extern "C" {
        static __vector_table: u32;
    }

    let mut core = cortex_m::Peripherals::take().expect("started once");
    faults::paint_stack();
    // SAFETY: the stack pointer keeps its value, and all memory except the guards stays accessible.
    unsafe {
        let top = (&raw mut HANDLER_STACK).add(1);
        asm!("mov {0}, sp", "msr PSP, {0}", "msr CONTROL, {1}", "isb", "msr MSP, {2}", out(reg) _, in(reg) 2, in(reg) top);
        // Only the native code of guests uses the FPU. No handler does, so exceptions need not save its registers.
        CPACR.write_volatile(CPACR.read_volatile() | FPU_ACCESS);
        FPCCR.write_volatile(0);
        // Without automatic saving, the CPU never initializes FPSCR. WebAssembly needs 0: round to nearest, and keep subnormal
        // numbers. The instruction is `vmsr fpscr, r0`, which the assembler rejects for a soft-float target.
        if CPACR.read_volatile() & FPU_ACCESS != 0 {
            asm!("dsb", "isb", ".inst.w 0xeee10a10", in("r0") 0);
        }
        core.MPU.ctrl.write(0);
        guards::guard_stacks();
        core.MPU.ctrl.write(0b101);
        // A boot loader handles the exceptions up to here, because the fault handler needs both stacks.
        core.SCB.vtor.write(&raw const __vector_table as u32);
    }
    enable_interrupt(console_interrupt);
    core.SYST.set_clock_source(SystClkSource::Core);
    core.SYST.set_reload(hertz / 1000 - 1);
    core.SYST.clear_current();
    core.SYST.enable_interrupt();
    core.SYST.enable_counter();
}

/// Enables an interrupt of the chip.
pub fn enable_interrupt(number: usize) {
    // SAFETY: critical sections mask all interrupts, so none relies on this one being disabled.
    unsafe { (*NVIC::PTR).iser[number / 32].write(1 << (number % 32)) }
}

/// Buffers a received byte. Call this from the console interrupt. If the buffer is full, the byte and thus its frame
/// are lost.
pub fn receive(byte: u8) {
    let _ = with(|cs| RECEIVED.borrow_ref_mut(cs).push_back(byte));
}

/// Removes and returns the oldest buffered byte.
pub fn received() -> Option<u8> {
    with(|cs| RECEIVED.borrow_ref_mut(cs).pop_front())
}

/// Sleeps until a byte is buffered or `is_early` returns false. It is called after each interrupt, with interrupts masked.
pub fn sleep_while(mut is_early: impl FnMut() -> bool) {
    // A masked interrupt still wakes the CPU, so none is missed between the check and the sleep.
    while with(|cs| (is_early() && RECEIVED.borrow_ref(cs).is_empty()).then(cortex_m::asm::wfi)).is_some() {}
}

/// Clock and software watchdog based on SysTick.
pub struct Ticks;

impl Clock for Ticks {
    fn now(&self) -> u64 {
        with(|cs| MILLIS.borrow(cs).get())
    }

    fn micros(&self) -> Option<u64> {
        with(|_| {
            let before = SYST::get_current();
            let has_wrapped = SCB::is_pendst_pending();
            let remaining = if has_wrapped { SYST::get_current() } else { before };

            // The interrupt is raised when the counter reaches 0, so that value starts a period.
            let period = SYST::get_reload() + 1;
            let fraction = (period - remaining) % period * 1000 / period;
            Some((self.now() + u64::from(has_wrapped)) * 1000 + u64::from(fraction))
        })
    }

    fn sleep_until(&mut self, millis: u64) {
        sleep_while(|| self.now() < millis);
    }
}

impl Watchdog for Ticks {
    fn feed(&mut self) {
        with(|cs| FED.borrow(cs).set(self.now()));
    }
}

/// The [`Ticks`] watchdog, and a hardware watchdog that backs it up in case SysTick stops too.
pub struct TicksAnd<W>(pub W);

impl<W: Watchdog> Watchdog for TicksAnd<W> {
    fn feed(&mut self) {
        Ticks.feed();
        self.0.feed();
    }
}

#[exception]
fn SysTick() {
    with(|cs| {
        MILLIS.borrow(cs).update(|millis| millis + 1);
        if Ticks.now() > FED.borrow(cs).get() + WATCHDOG_TIMEOUT_MS {
            Core.reset(Cause::Watchdog);
        }
    });
}

/// Handles every fault, since no other fault handler is enabled.
#[exception(trampoline = false)]
unsafe fn HardFault() -> ! {
    /// CFSR bits for an MPU data access violation, a failure to stack registers, or a stack limit violation.
    const OVERFLOW: u32 = 1 << 1 | 1 << 4 | 1 << 12 | 1 << 20;
    /// ICSR bit that is set if no other handler was preempted.
    const FROM_THREAD: u32 = 1 << 11;
    const THUMB: usize = 1 << 24;
    /// Return to the process stack without floating-point state. On ARMv8-M, it also selects the Secure state.
    const TO_THREAD: u32 = 0xffff_fffd;
    // SAFETY: the CPU wrote the frame that is read, and the frame that is written lies below all live stack data.
    unsafe {
        let status = (*SCB::PTR).cfsr.read();
        (*SCB::PTR).cfsr.write(status);
        let cause = match status & OVERFLOW {
            0 => Cause::HardFault((cortex_m::register::psp::read() as *const u32).add(6).read_volatile()),
            _ => Cause::StackOverflow,
        };
        if (*SCB::PTR).icsr.read() & FROM_THREAD == 0 {
            Core.reset(cause);
        }
        // Return from the exception as if `give_up` had been interrupted at its first instruction.
        let recovery_sp = faults::fault(cause);
        let frame = (recovery_sp as *mut [usize; 8]).sub(1);
        frame.write([recovery_sp, 0, 0, 0, 0, 0, give_up as *const () as usize & !1, THUMB]);
        let top = (&raw mut HANDLER_STACK).add(1);
        asm!("msr PSP, {}", "msr MSP, {}", "bx {}", in(reg) frame, in(reg) top, in(reg) TO_THREAD, options(noreturn));
    }
}

pub(crate) fn reset() -> ! {
    SCB::sys_reset()
}

/// Runs `work` and returns `true`. Returns `false` if [`give_up`] is called with the value stored in `recovery_sp`.
#[unsafe(naked)]
pub(crate) unsafe extern "C" fn attempt(work: &mut &mut dyn FnMut(), recovery_sp: *mut usize) -> bool {
    naked_asm!("push {{r3-r11, lr}}", "str sp, [r1]", "bl {}", "movs r0, #1", "pop {{r3-r11, pc}}", sym faults::call)
}

/// Aborts the running `attempt` by restoring its stack pointer and registers, like `longjmp`.
#[unsafe(naked)]
pub(crate) unsafe extern "C" fn give_up(recovery_sp: usize) -> ! {
    naked_asm!("mov sp, r0", "cpsie i", "movs r0, #0", "pop {{r3-r11, pc}}")
}
