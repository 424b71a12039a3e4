/* CPU-bound programs for `cargo xtask boards bench`. Each is exported under its name and returns a checksum. */

#include <husk-mcu.h>

#define PROGRAM(name) __attribute__((noinline)) HUSK_COMMAND(#name) uint32_t name(void)
#define LENGTH(array) (sizeof(array) / sizeof *(array))

/* Volatile, so that the compiler cannot evaluate the programs. */
static volatile uint32_t seed = 1;

static uint32_t next_random(uint32_t *state) { return (*state = *state * 1664525 + 1013904223) >> 8; }

/* Computes a CRC-32 one bit at a time: a very short integer loop. */
PROGRAM(crc) {
    uint32_t state = seed, sum = UINT32_MAX;
    for (int byte = 0; byte < 20000; byte++) {
        sum ^= next_random(&state) & 0xff;
        for (int bit = 0; bit < 8; bit++) sum = sum >> 1 ^ (sum & 1 ? 0xedb88320 : 0);
    }
    return sum;
}

/* Applies a fixed-point FIR filter with 16 taps: loads and multiplications. */
PROGRAM(fir) {
    static int16_t signal[128], taps[16];
    uint32_t state = seed, sum = 0;
    for (size_t at = 0; at < LENGTH(taps); at++) taps[at] = next_random(&state) % 2048;
    for (int block = 0; block < 80; block++) {
        for (size_t at = 0; at < LENGTH(signal); at++) signal[at] = next_random(&state) % 4096;
        for (size_t at = 0; at + LENGTH(taps) <= LENGTH(signal); at++) {
            int32_t output = 0;
            for (size_t tap = 0; tap < LENGTH(taps); tap++) output += signal[at + tap] * taps[tap];
            sum = sum * 31 + (output >> 15);
        }
    }
    return sum;
}

/* Applies a biquad low-pass filter in single precision. */
PROGRAM(iir) {
    uint32_t state = seed, sum = 0;
    float z1 = 0, z2 = 0;
    for (int at = 0; at < 30000; at++) {
        float input = next_random(&state) % 4096, output = 0.2066f * input + z1;
        z1 = 0.4131f * input + 0.3695f * output + z2;
        z2 = 0.2066f * input - 0.1958f * output;
        union { float value; uint32_t bits; } sample = {output};
        sum = sum * 31 + sample.bits;
    }
    return sum;
}

static uint32_t place_queens(uint32_t free, uint32_t left, uint32_t right) {
    uint32_t solutions = !free;
    for (uint32_t candidates = free & ~(left | right); candidates; candidates &= candidates - 1) {
        uint32_t column = candidates & -candidates;
        solutions += place_queens(free ^ column, (left | column) << 1, (right | column) >> 1);
    }
    return solutions;
}

/* Counts the solutions of the eight queens problem: recursion. */
PROGRAM(queens) {
    uint32_t solutions = 0;
    for (int round = 0; round < 25; round++) solutions += place_queens(0xff * seed, 0, 0);
    return solutions;
}

static int compare_keys(const uint16_t *left, const uint16_t *right) { return *left - *right; }

/* Shell-sorts keys with a comparison that is called through a pointer, as `qsort` does: branches and indirect calls. */
PROGRAM(sort) {
    static int (*volatile compare)(const uint16_t *, const uint16_t *) = compare_keys;
    static uint16_t keys[256];
    uint32_t state = seed, sum = 0;
    for (int round = 0; round < 15; round++) {
        for (size_t at = 0; at < LENGTH(keys); at++) keys[at] = next_random(&state);
        for (size_t gap = 40; gap > 0; gap /= 3) {
            for (size_t end = gap; end < LENGTH(keys); end++) {
                for (size_t at = end; at >= gap && compare(&keys[at - gap], &keys[at]) > 0; at -= gap) {
                    uint16_t key = keys[at];
                    keys[at] = keys[at - gap], keys[at - gap] = key;
                }
            }
        }
        for (size_t at = 0; at < LENGTH(keys); at++) sum = sum * 31 + keys[at];
    }
    return sum;
}

/* Writes a number and a separator in front of `end`, and returns the position of the first digit. */
static char *prepend(char *end, uint32_t number, char separator) {
    *--end = separator;
    do *--end = '0' + number % 10;
    while (number /= 10);
    return end;
}

/* Runs each program, and logs its checksum and its duration in milliseconds. */
int _start(void) {
    static uint32_t (*const programs[])(void) = {crc, fir, iir, queens, sort};
    for (size_t at = 0; at < LENGTH(programs); at++) {
        uint64_t start = husk_now_ms();
        uint32_t checksum = programs[at](), elapsed = husk_now_ms() - start;
        char buffer[24], *end = buffer + sizeof buffer, *line = prepend(prepend(end, elapsed, '\n'), checksum, ' ');
        husk_write(line, end - line);
    }
    return 0;
}
