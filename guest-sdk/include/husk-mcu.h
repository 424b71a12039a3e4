/*
 * API for C guests on a microcontroller, without a C library. husk.h, husk-net.h and the GPIO, I2C, SPI, ADC and serial
 * parts of husk-devices.h work too. `husk new --template mcu-c` creates a project that builds like this:
 *
 *   clang --target=wasm32 -Os -ffreestanding -mbulk-memory -c app.c
 *   wasm-ld --page-size=1 --stack-first -z stack-size=2048 app.o -o app.wasm    (LLD 21 or newer, or rust-lld -flavor wasm)
 *
 * The entry point is `int _start(void)`. Its return value is the exit code.
 */
#ifndef HUSK_MCU_H
#define HUSK_MCU_H

#include <stddef.h>
#include <stdint.h>

/* Exports a function `int name(void)`, so that the command of a container, probe or hook can refer to it. */
#define HUSK_COMMAND(name) __attribute__((export_name(name)))

#define HUSK_WASI(name) __attribute__((import_module("wasi_snapshot_preview1"), import_name(name)))
#define HUSK_MAILBOX(name) __attribute__((import_module("husk:mailbox"), import_name(name)))

HUSK_WASI("proc_exit") _Noreturn void husk_exit(int32_t code);
HUSK_WASI("args_sizes_get") int32_t husk_args_sizes(size_t *count, size_t *bytes);
HUSK_WASI("args_get") int32_t husk_args(char **argv, char *text);
HUSK_WASI("environ_sizes_get") int32_t husk_environ_sizes(size_t *count, size_t *bytes);
HUSK_WASI("environ_get") int32_t husk_environ(char **environ, char *text);
HUSK_WASI("clock_time_get") int32_t husk_clock_time(int32_t clock, uint64_t precision, uint64_t *nanos);
HUSK_WASI("fd_write") int32_t husk_fd_write(int32_t file, const size_t buffers[][2], size_t count, size_t *written);
HUSK_WASI("poll_oneoff") int32_t husk_poll(const uint64_t subscription[6], uint64_t event[4], size_t one, size_t *done);
/* Fills a buffer with random bytes. Returns 0, or an error of WASI if the node has no source of them. */
HUSK_WASI("random_get") int32_t husk_random(void *buffer, size_t length);

#define HUSK_MAX_MESSAGE 64

enum husk_mailbox_error {
    HUSK_MAILBOX_EMPTY = -1,
    /* The pod has no container of that name whose module imports husk_receive. */
    HUSK_MAILBOX_NOBODY = -2,
    HUSK_MAILBOX_FULL = -3,
    HUSK_MAILBOX_TOO_LONG = -4,
};

/* Sends a message to a container of the same pod. Never blocks. */
HUSK_MAILBOX("message_send") int32_t husk_send(const char *to, size_t to_length, const void *message, size_t length);
/* Receives the oldest message and returns its length. Waits until the timeout (negative: forever) or a pending signal. */
HUSK_MAILBOX("message_receive") int32_t husk_receive(void *room, size_t length, int64_t timeout_ms);

/* Writes to the container's log. */
static inline void husk_write(const char *text, size_t length) {
    for (size_t written = 0; length > 0; text += written, length -= written) {
        const size_t buffers[1][2] = {{(size_t)text, length}};
        husk_fd_write(1, buffers, 1, &written);
    }
}

/* Writes a string to the container's log. It adds no newline. */
static inline void husk_print(const char *text) {
    size_t length = 0;
    while (text[length]) length++;
    husk_write(text, length);
}

/* Returns the milliseconds since 1970-01-01 00:00 UTC, or -1 if the clock is not set. A board's gateway sets it. */
static inline int64_t husk_unix_time_ms(void) {
    /* Older firmware counts from its boot, and reports no error. */
    const uint64_t start_of_2020 = 1577836800000000000ull;
    uint64_t nanos;
    return husk_clock_time(0, 0, &nanos) == 0 && nanos >= start_of_2020 ? (int64_t)(nanos / 1000000) : -1;
}

/* Returns the monotonic time in milliseconds. */
static inline uint64_t husk_now_ms(void) {
    uint64_t nanos;
    husk_clock_time(1, 0, &nanos);
    return nanos / 1000000;
}

static inline void husk_sleep_ms(uint32_t time) {
    uint64_t subscription[6] = {0, 0, 1, time * 1000000ull}, event[4];
    size_t done;
    husk_poll(subscription, event, 1, &done);
}

#endif
