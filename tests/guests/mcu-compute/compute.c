/* The guest of `cargo xtask boards bench`. It also exports each program under its name. */

#include <husk-mcu.h>

#define PROGRAM(name) __attribute__((noinline)) HUSK_COMMAND(#name) uint32_t name(void)
#include "programs.h"
#include "report.h"

/* Minimum duration of a measurement, which makes up for the resolution of the clock. */
#define MIN_MILLISECONDS 100

/* Returns the duration of one run in microseconds. */
static uint32_t measure(uint32_t (*program)(void), uint32_t *checksum) {
    uint64_t start = husk_now_ms();
    uint32_t runs = 0, elapsed;
    do *checksum = program(), runs++;
    while ((elapsed = husk_now_ms() - start) < MIN_MILLISECONDS);
    return elapsed * 1000 / runs;
}

/* Logs the checksum of each program and the shorter of two measurements. */
int _start(void) {
#define ENTRY(name) name,
    static uint32_t (*const programs[])(void) = {FOR_EACH_PROGRAM(ENTRY)};
    for (size_t at = 0; at < LENGTH(programs); at++) {
        uint32_t checksum, first = measure(programs[at], &checksum), second = measure(programs[at], &checksum);
        char buffer[24], *end = buffer + sizeof buffer, *line = prepend_result(end, checksum, first < second ? first : second);
        husk_write(line, end - line);
    }
    return 0;
}
