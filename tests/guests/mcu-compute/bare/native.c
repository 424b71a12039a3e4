/* The programs as plain C. With a WebAssembly target, this is the input of wasm2c. */

#ifdef __wasm__
#define PROGRAM(name) __attribute__((noinline, export_name(#name))) uint32_t name(void)
#else
#define PROGRAM(name) __attribute__((noinline)) uint32_t name(void)
#endif
#include "../programs.h"

#ifndef __wasm__
#define RUN(name) each(name);
void run_programs(void (*each)(uint32_t (*)(void))) { FOR_EACH_PROGRAM(RUN) }
#endif
