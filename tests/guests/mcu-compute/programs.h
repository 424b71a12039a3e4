/* CPU-bound programs for `cargo xtask boards bench`. Each returns a checksum. The including file defines PROGRAM. */

#include <stddef.h>
#include <stdint.h>

#include "list.h"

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

static uint32_t rotate(uint32_t word, int bits) { return word << bits | word >> (32 - bits); }

static void quarter_round(uint32_t *words, int a, int b, int c, int d) {
    words[a] += words[b], words[d] = rotate(words[d] ^ words[a], 16);
    words[c] += words[d], words[b] = rotate(words[b] ^ words[c], 12);
    words[a] += words[b], words[d] = rotate(words[d] ^ words[a], 8);
    words[c] += words[d], words[b] = rotate(words[b] ^ words[c], 7);
}

/* Applies ChaCha's rounds to a block: loads, stores and rotations in a small function. */
PROGRAM(chacha) {
    static uint32_t words[16];
    uint32_t state = seed;
    for (size_t at = 0; at < LENGTH(words); at++) words[at] = next_random(&state);
    for (int round = 0; round < 3000; round++) {
        for (int at = 0; at < 4; at++) quarter_round(words, at, 4 + at, 8 + at, 12 + at);
        for (int at = 0; at < 4; at++) quarter_round(words, at, 4 + (at + 1) % 4, 8 + (at + 2) % 4, 12 + (at + 3) % 4);
    }
    return words[0];
}

/* Evaluates a dense layer of a quantised neural network: byte loads in nested loops. */
PROGRAM(matrix) {
    static int8_t weights[24][24], inputs[24], outputs[24];
    uint32_t state = seed, sum = 0;
    for (size_t at = 0; at < sizeof weights; at++) weights[at / 24][at % 24] = next_random(&state);
    for (int round = 0; round < 250; round++) {
        for (size_t at = 0; at < LENGTH(inputs); at++) inputs[at] = next_random(&state);
        for (size_t row = 0; row < LENGTH(outputs); row++) {
            int32_t total = 0;
            for (size_t column = 0; column < LENGTH(inputs); column++) total += weights[row][column] * inputs[column];
            outputs[row] = total < 0 ? 0 : total > 32767 ? 127 : total >> 8;
        }
        sum = sum * 31 + outputs[round % 24];
    }
    return sum;
}

/* Splits the sentences of a GPS receiver into numbers: a state machine with a `switch`. */
PROGRAM(tokens) {
    static const char *volatile sentence = "$GPGGA,101530.25,5231.204,N,-01324.317,E,1,09,0.8,34.6,M,44.1,M,,*4F\n";
    uint32_t sum = 0;
    for (int round = 0; round < 900; round++) {
        uint32_t value = 0, sign = 1, parity = 0;
        for (const char *next = sentence; *next; parity ^= *next++) {
            switch (*next) {
            case '$': parity = '$'; break;
            case '*': sum += parity; break;
            case ',': sum = sum * 31 + sign * value, value = 0, sign = 1; break;
            case '-': sign = -1; break;
            case '.': break;
            default: value = *next >= '0' && *next <= '9' ? value * 10 + (*next - '0') : value + *next;
            }
        }
    }
    return sum;
}

/* Searches a window for the longest match, as LZSS does: short loops with unpredictable exits. */
PROGRAM(lzss) {
    static uint8_t text[512];
    uint32_t state = seed, sum = 0;
    for (int round = 0; round < 8; round++) {
        for (size_t at = 0; at < LENGTH(text); at++) text[at] = next_random(&state) >> 12 & 3;
        for (size_t at = 0, longest; at < LENGTH(text) - 16; at += longest) {
            longest = 1;
            for (size_t start = at < 96 ? 0 : at - 96; start < at; start++) {
                size_t length = 0;
                while (length < 16 && text[start + length] == text[at + length]) length++;
                if (length > longest) longest = length;
            }
            sum = sum * 31 + longest;
        }
    }
    return sum;
}

static uint32_t square_root(uint64_t square) {
    uint32_t root = 0;
    for (uint32_t bit = 1u << 31; bit; bit >>= 1) root |= (uint64_t)(root | bit) * (root | bit) <= square ? bit : 0;
    return root;
}

/* Computes the energy and the RMS voltage of 24-bit samples: 64-bit arithmetic. */
PROGRAM(energy) {
    uint32_t state = seed, sum = 0;
    int64_t total = 0;
    for (int period = 0; period < 700; period++) {
        uint64_t squares = 0;
        for (int sample = 0; sample < 64; sample++) {
            int32_t volts = next_random(&state) - (1 << 23), amperes = next_random(&state) - (1 << 23);
            total += (int64_t)volts * amperes;
            squares += (int64_t)volts * volts;
        }
        sum = sum * 31 + square_root(squares / 64) + (total >> 24);
    }
    return sum;
}
