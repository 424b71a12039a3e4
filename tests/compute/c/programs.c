/* CPU-bound C programs for `cargo xtask bench compute`. The output is that of ../src/main.rs. */

#include <inttypes.h>
#include <regex.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#define LENGTH(array) (sizeof(array) / sizeof *(array))

/* Volatile, so that the compiler cannot evaluate the programs. */
static volatile uint32_t seed = 1;

static uint32_t next_random(uint32_t *state) { return (*state = *state * 1664525 + 1013904223) >> 8; }

/* Sieves the primes below 60,000 once, at the start of the process: a run of a fraction of a millisecond. */
static uint64_t c_short(void) {
    static unsigned char is_composite[60000];
    uint64_t sum = 0;
    for (uint32_t number = 1 + seed; number < LENGTH(is_composite); number++) {
        if (is_composite[number]) continue;
        sum += number;
        for (uint32_t at = 2 * number; at < LENGTH(is_composite); at += number) is_composite[at] = 1;
    }
    return sum;
}

static int tak(int x, int y, int z) { return y < x ? tak(tak(x - 1, y, z), tak(y - 1, z, x), tak(z - 1, x, y)) : z; }

/* Takeuchi's function: nothing but calls. */
static uint64_t c_tak(void) { return tak(25 + seed, 17, 8); }

/* Formats numbers and reads them back with the C library. */
static uint64_t c_format(void) {
    uint32_t state = seed;
    uint64_t sum = 0;
    for (int round = 0; round < 6000; round++) {
        char line[64];
        unsigned whole = 0, mask = 0, value = next_random(&state);
        snprintf(line, sizeof line, "%u %08x %.3f", value, value * 7, value / 8.0);
        sscanf(line, "%u %x", &whole, &mask);
        sum = sum * 31 + whole + mask + (uint64_t)strtod(strrchr(line, ' '), NULL);
    }
    return sum;
}

static const char *cursor;
static uint32_t parse_sum(void);

static uint32_t parse_factor(void) {
    uint32_t value = 0;
    if (*cursor == '(') return cursor++, value = parse_sum(), cursor++, value;
    if (*cursor == '-') return cursor++, -parse_factor();
    while (*cursor >= '0' && *cursor <= '9') value = value * 10 + (*cursor++ - '0');
    return value;
}

static uint32_t parse_product(void) {
    uint32_t value = parse_factor();
    while (*cursor == '*') cursor++, value *= parse_factor();
    return value;
}

static uint32_t parse_sum(void) {
    uint32_t value = parse_product();
    while (*cursor == '+' || *cursor == '-') value += *cursor++ == '+' ? parse_product() : -parse_product();
    return value;
}

static char *write_expression(char *end, int depth, uint32_t *state) {
    if (depth == 0) return end + sprintf(end, "%" PRIu32, next_random(state) % 1000);
    *end++ = '(';
    end = write_expression(end, depth - 1, state);
    *end++ = "+-*"[next_random(state) % 3];
    end = write_expression(end, depth - 1, state);
    *end++ = ')';
    return end;
}

/* Evaluates arithmetic by recursive descent. */
static uint64_t c_parser(void) {
    static char text[4096];
    uint32_t state = seed;
    uint64_t sum = 0;
    write_expression(text, 8, &state);
    for (int round = 0; round < 2000; round++) cursor = text, sum = sum * 31 + parse_sum();
    return sum;
}

static int compare_names(const void *left, const void *right) { return strcmp(left, right); }

/* Sorts and searches strings with `qsort` and `bsearch`. */
static uint64_t c_qsort(void) {
    static char names[6000][12];
    uint32_t state = seed;
    uint64_t sum = 0;
    for (size_t at = 0; at < LENGTH(names); at++) {
        for (size_t letter = 0; letter < 11; letter++) names[at][letter] = 'a' + next_random(&state) % 26;
    }
    qsort(names, LENGTH(names), sizeof *names, compare_names);
    for (size_t at = 0; at < LENGTH(names); at++) {
        const char *found = bsearch(names[at], names, LENGTH(names), sizeof *names, compare_names);
        sum = sum * 31 + found[3];
    }
    return sum;
}

/* Matches log lines with a POSIX regular expression. */
static uint64_t c_regex(void) {
    regex_t pattern;
    uint32_t state = seed;
    uint64_t sum = 0;
    if (regcomp(&pattern, "meter-([0-9]+) (volts|amps)=([0-9]*7)$", REG_EXTENDED)) abort();
    for (int round = 0; round < 5000; round++) {
        char line[64];
        regmatch_t groups[4];
        unsigned value = next_random(&state);
        snprintf(line, sizeof line, "info meter-%u %s=%u", value % 50, value & 64 ? "volts" : "watts", value);
        if (!regexec(&pattern, line, LENGTH(groups), groups, 0)) sum = sum * 31 + groups[3].rm_so;
    }
    regfree(&pattern);
    return sum;
}

struct tree {
    struct tree *left, *right;
};

static struct tree *grow(int depth) {
    struct tree *tree = malloc(sizeof *tree);
    if (!tree) abort();
    tree->left = depth ? grow(depth - 1) : NULL;
    tree->right = depth ? grow(depth - 1) : NULL;
    return tree;
}

static uint64_t fell(struct tree *tree) {
    uint64_t nodes = tree->left ? 1 + fell(tree->left) + fell(tree->right) : 1;
    free(tree);
    return nodes;
}

/* Allocates and frees binary trees: recursion and `malloc`. */
static uint64_t c_trees(void) {
    uint64_t nodes = 0;
    for (int round = 0; round < 60; round++) nodes += fell(grow(10 + seed));
    return nodes;
}

static uint64_t now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * UINT64_C(1000000000) + time.tv_nsec;
}

static void report(const char *name, uint64_t (*volatile program)(void), int runs) {
    uint64_t checksum = 0, fastest = UINT64_MAX;
    while (runs--) {
        uint64_t started = now();
        checksum = program();
        uint64_t elapsed = now() - started;
        if (elapsed < fastest) fastest = elapsed;
    }
    printf("%s %" PRIu64 " %" PRIu64 "\n", name, checksum, fastest);
}

int main(void) {
    report("c-short", c_short, 1);
    report("c-tak", c_tak, 3);
    report("c-format", c_format, 3);
    report("c-parser", c_parser, 3);
    report("c-qsort", c_qsort, 3);
    report("c-regex", c_regex, 3);
    report("c-trees", c_trees, 3);
    return 0;
}
