/*
 * Stop signals and readiness for C guests.
 *
 * For core modules (wasm32-wasi, WASI preview 1). A program that calls husk_signal_next or husk_signal_wait imports
 * them, and must then handle stop signals itself. Any other program ends immediately when it is stopped, with
 * exit code 143.
 */
#ifndef HUSK_H
#define HUSK_H

#include <stdint.h>

/* Signals have their Linux numbers. */
#define HUSK_SIGHUP 1
#define HUSK_SIGINT 2
#define HUSK_SIGQUIT 3
#define HUSK_SIGUSR1 10
#define HUSK_SIGUSR2 12
#define HUSK_SIGTERM 15
#define HUSK_SIGWINCH 28

#define HUSK_IMPORT(name) __attribute__((import_module("husk:lifecycle"), import_name(name)))

/* Returns the oldest pending signal, or 0. Never blocks. */
HUSK_IMPORT("signal_next") int32_t husk_signal_next(void);

/* Waits for a signal and returns it, or returns 0 on timeout. A negative timeout waits forever. */
HUSK_IMPORT("signal_wait") int32_t husk_signal_wait(int64_t timeout_ms);

/* Reports whether the container is ready. */
HUSK_IMPORT("ready") void husk_ready(int32_t is_ready);

/* Returns whether a signal requests termination. */
static inline int husk_is_stop(int32_t signal) {
    return signal == HUSK_SIGTERM || signal == HUSK_SIGINT || signal == HUSK_SIGQUIT;
}

#endif
