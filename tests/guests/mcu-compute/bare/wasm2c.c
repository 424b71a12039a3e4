/*
 * The programs as wasm2c 1.0.32 translates them, with the least runtime that they need. The code checks bounds and the
 * call depth, but has no fuel and cannot be preempted. The headers of the C library are empty files.
 */

#include <stddef.h>

#define assert(condition) ((void)0)
#define isnan __builtin_isnan
#define signbit __builtin_signbit
#define NAN __builtin_nanf("")
#define memset __builtin_memset
#define memmove __builtin_memmove
typedef int jmp_buf;

#include "guest.c"

_Noreturn void stop(int has_failed);

uint32_t wasm_rt_call_stack_depth;
static Z_guest_instance_t instance;

void wasm_rt_trap(wasm_rt_trap_t trap) { stop(1); }

/* The programs call only one type of function indirectly, so equal signatures need not get equal numbers. */
uint32_t wasm_rt_register_func_type(uint32_t parameters, uint32_t results, ...) {
    static uint32_t count;
    return ++count;
}

void wasm_rt_allocate_memory(wasm_rt_memory_t *memory, uint32_t pages, uint32_t max_pages) {
    static uint64_t page[8192];
    if (pages != 1) stop(1);
    *memory = (wasm_rt_memory_t){(uint8_t *)page, 1, 1, sizeof page};
}

void wasm_rt_allocate_funcref_table(wasm_rt_funcref_table_t *table, uint32_t size, uint32_t max_size) {
    static wasm_rt_funcref_t elements[4];
    if (size > 4) stop(1);
    *table = (wasm_rt_funcref_table_t){elements, size, size};
}

#define DEFINE(name) static uint32_t name(void) { return Z_guestZ_##name(&instance); }
#define RUN(name) each(name);
#include "../list.h"
FOR_EACH_PROGRAM(DEFINE)

void run_programs(void (*each)(uint32_t (*)(void))) {
    Z_guest_init_module();
    Z_guest_instantiate(&instance);
    FOR_EACH_PROGRAM(RUN)
}
