/* Runs the programs without an operating system under `qemu -icount shift=0`, and prints their instruction counts. */

#include <stddef.h>

#include "../report.h"

/* Calls `each` with every program. */
void run_programs(void (*each)(uint32_t (*)(void)));

enum { WRITE_STRING = 0x04, EXIT = 0x18, EXITED_NORMALLY = 0x20026 };

static uint64_t stack[1024];
static void start(void);

#if defined(__riscv)
__attribute__((naked, section(".start"))) void _start(void) { __asm__("la sp, %0; tail %1" ::"i"(stack + 1024), "i"(start)); }

static void prepare(void) {}
static uint32_t counter(void) { uint32_t count; __asm__ volatile(".insn i 0x73, 2, %0, x0, -1022" : "=r"(count)); return count; }
static uint32_t instructions(uint32_t before, uint32_t after) { return after - before; }

#define SEMIHOSTING ".balign 16; .option push; .option norvc; slli x0, x0, 31; ebreak; srai x0, x0, 7; .option pop"
#define FIRST "a0"
#define SECOND "a1"

#elif __ARM_ARCH_PROFILE == 'M'
__attribute__((section(".start"), used)) static void *const vectors[] = {stack + 1024, start};
void _start(void) { start(); }

#define CPACR (*(volatile uint32_t *)0xe000ed88)
#define SYSTICK ((volatile uint32_t *)0xe000e010)

static void prepare(void) { CPACR = 0xf << 20, SYSTICK[1] = 0xffffff, SYSTICK[0] = 5; }
static uint32_t counter(void) { return SYSTICK[2]; }
/* SysTick has 24 bits, and counts down at 168 MHz. */
static uint32_t instructions(uint32_t before, uint32_t after) { return ((before - after) & 0xffffff) * 125 / 21; }

#define SEMIHOSTING "bkpt 0xab"

#else
__attribute__((naked, section(".start"))) void _start(void) { __asm__("ldr sp, =%c0; b %c1" ::"i"(stack + 1024), "i"(start)); }

/* Enables the FPU. */
static void prepare(void) { __asm__ volatile("mcr p15, 0, %0, c1, c0, 2; isb; vmsr fpexc, %1" ::"r"(0xf << 20), "r"(1 << 30)); }
static uint32_t counter(void) { uint64_t count; __asm__ volatile("mrrc p15, 1, %Q0, %R0, c14" : "=r"(count)); return count; }
/* The generic timer counts at 62.5 MHz. */
static uint32_t instructions(uint32_t before, uint32_t after) { return (after - before) * 16; }

#define SEMIHOSTING "svc 0xab"
#endif

#ifndef FIRST
#define FIRST "r0"
#define SECOND "r1"
#endif

static void call_host(uintptr_t operation, uintptr_t argument) {
    register uintptr_t first __asm__(FIRST) = operation, second __asm__(SECOND) = argument;
    __asm__ volatile(SEMIHOSTING : "+r"(first) : "r"(second) : "memory");
}

void *memcpy(void *to, const void *from, size_t length) {
    for (size_t at = 0; at < length; at++) ((volatile char *)to)[at] = ((const char *)from)[at];
    return to;
}

static void report(uint32_t (*program)(void)) {
    uint32_t before = counter(), checksum = program(), after = counter();
    char buffer[24];
    buffer[23] = 0;
    call_host(WRITE_STRING, (uintptr_t)prepend_result(buffer + 23, checksum, instructions(before, after)));
}

_Noreturn void stop(int has_failed) {
    for (;;) call_host(EXIT, EXITED_NORMALLY + has_failed);
}

/* QEMU loads the data into RAM and clears the rest. */
static void start(void) {
    prepare();
    run_programs(report);
    stop(0);
}
