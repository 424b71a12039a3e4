// Checks clocks, random numbers, arithmetic, polling and the standard streams.
#include <math.h>
#include <time.h>
#include <unistd.h>

#include "inspector.h"

void clocks(void) {
    __wasi_timestamp_t step, before, after;
    for (__wasi_clockid_t clock = __WASI_CLOCKID_REALTIME; clock <= __WASI_CLOCKID_MONOTONIC; clock++) {
        IS(__wasi_clock_res_get(clock, &step) == 0 && step > 0);
        IS(__wasi_clock_time_get(clock, 1, &before) == 0 && usleep(2000) == 0);
        IS(__wasi_clock_time_get(clock, 1, &after) == 0 && after > before);
    }
    IS(time(NULL) > 1700000000);
    IS(__wasi_sched_yield() == 0);
}

void chance(void) {
    static uint8_t drawn[100000], none[32];
    IS(__wasi_random_get(drawn, 0) == 0 && memcmp(drawn, none, 32) == 0);
    IS(__wasi_random_get(drawn, sizeof drawn - 32) == 0 && memcmp(drawn, drawn + 16384, 32) != 0);
    IS(memcmp(drawn + sizeof drawn - 64, none, 32) != 0 && memcmp(drawn + sizeof drawn - 32, none, 32) == 0);
}

void numbers(void) {
    volatile int64_t least = INT64_MIN, seven = -7;
    volatile uint32_t bits = 0x80000f00;
    volatile double half = 2.5, zero = 0, huge = 1.8e19;
    IS(least / seven == 1317624576693539401 && least % seven == -1 && (uint64_t)seven / 3 == 6148914691236517203);
    IS(__builtin_clz(bits) == 0 && __builtin_ctz(bits) == 8 && __builtin_popcount(bits) == 5);
    IS((bits << 4 | bits >> 28) == 0xf008 && (int32_t)bits >> 31 == -1 && (uint64_t)bits * bits == 0x40000f0000e10000);
    IS(rint(half) == 2 && floor(-half) == -3 && ceil(half) == 3 && trunc(-half) == -2 && sqrt(half * half) == half);
    IS(isnan(zero / zero) && isinf(1 / zero) && signbit(-zero) && (uint64_t)huge == 18000000000000000000u);
}

static __wasi_subscription_t timer(__wasi_userdata_t name, __wasi_timestamp_t when, __wasi_subclockflags_t flags) {
    return (__wasi_subscription_t){name, {__WASI_EVENTTYPE_CLOCK, {.clock = {__WASI_CLOCKID_MONOTONIC, when, 0, flags}}}};
}

void polls(void) {
    __wasi_event_t events[2];
    __wasi_size_t count;
    __wasi_timestamp_t before, after;
    // The first subscription expires after one day.
    __wasi_subscription_t both[] = {timer(1, 86400000000000, 0), timer(UINT64_MAX, 1000000, 0)};
    GIVES(poll_oneoff(both, events, 0, &count), EINVAL);
    OK(poll_oneoff(both, events, 2, &count));
    IS(count == 1 && events->userdata == UINT64_MAX && events->type == __WASI_EVENTTYPE_CLOCK && events->error == 0);
    OK(clock_time_get(__WASI_CLOCKID_MONOTONIC, 1, &before));
    both[1] = timer(2, before + 50000000, __WASI_SUBCLOCKFLAGS_SUBSCRIPTION_CLOCK_ABSTIME);
    OK(poll_oneoff(both, events, 2, &count));
    OK(clock_time_get(__WASI_CLOCKID_MONOTONIC, 1, &after));
    IS(count == 1 && events->userdata == 2 && after >= before + 50000000);
    both[1] = (__wasi_subscription_t){3, {__WASI_EVENTTYPE_FD_WRITE, {.fd_write = {1}}}};
    OK(poll_oneoff(both, events, 2, &count));
    IS(count == 1 && events->userdata == 3 && events->type == __WASI_EVENTTYPE_FD_WRITE);
    both[1] = (__wasi_subscription_t){4, {__WASI_EVENTTYPE_FD_READ, {.fd_read = {opened("digits", 0, READ)}}}};
    OK(poll_oneoff(both, events, 2, &count));
    IS(count == 1 && events->userdata == 4 && events->fd_readwrite.nbytes > 0);
    both[1].u.u.fd_read.file_descriptor = 999;
    GIVES(poll_oneoff(both, events, 2, &count), EBADF);
}

void streams(void) {
    char byte;
    __wasi_fd_t fd;
    __wasi_size_t count;
    __wasi_roflags_t flags;
    IS(read(0, &byte, 1) == 0 && !isatty(0) && !isatty(1) && !isatty(2));
    FAILS(write(0, "x", 1), EBADF);
    FAILS(read(1, &byte, 1), EBADF);
    FAILS(write(999, "x", 1), EBADF);
    FAILS(lseek(1, 1, SEEK_SET), ESPIPE);
    GIVES(sock_accept(1, 0, &fd), ENOTSOCK);
    GIVES(sock_recv(1, NULL, 0, 0, &count, &flags), ENOTSOCK);
    GIVES(sock_send(1, NULL, 0, 0, &count), ENOTSOCK);
    IS(write(1, "", 0) == 0 && write(1, "to the output\n", 14) == 14);
    // A stream keeps working after it is renumbered.
    OK(fd_renumber(2, fd = opened("digits", 0, READ)));
    FAILS(write(2, "x", 1), EBADF);
    IS(write(fd, "to the errors\n", 14) == 14);
}
