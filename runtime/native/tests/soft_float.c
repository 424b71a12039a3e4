/* Prints the first operands for which the software arithmetic differs from the host's. */

int printf(const char *, ...);

#include "../c/arithmetic.c"

static u64 next(void) {
    static u64 state = 50;
    state ^= state << 13, state ^= state >> 7, state ^= state << 17;
    return state;
}

/* Returns bits with long runs of zeros or ones, and often an extreme or an ordinary exponent. */
static u64 operand(u32 bits, u32 fraction) {
    u64 choice = next(), mantissa = next() >> next() % 64 << next() % 64, top = ~0ull >> (65 - bits) >> fraction;
    u64 exponents[] = {next() % 3, top - next() % 3, top / 2 - 3 + next() % 70, top / 2 + next() % 3, next() & top};
    return (choice & 1) << (bits - 1) | exponents[(choice >> 2) % 5] << fraction | ((choice & 2 ? ~mantissa : mantissa) >> (64 - fraction));
}

#define CHECK(holds) if (!(holds)) return printf("%s: %llx %llx\n", #holds, (u64)a, (u64)b)
#define SAME(soft, hard) CHECK((host.value = (hard), host.value != host.value ? (host.bits = (soft), host.value != host.value) : host.bits == (soft)))

#define COMPARE(width, type, fraction, suffix)                                                         \
    static int compare##width(void) {                                                                  \
        u##width a = operand(width, fraction), b = operand(width, fraction);                           \
        union { type value; u##width bits; } host;                                                     \
        type x = (host.bits = a, host.value), y = (host.bits = b, host.value);                         \
        u64 whole = next() >> next() % 64 << next() % 64;                                              \
        SAME(f##width##_add(a, b), x + y); SAME(f##width##_sub(a, b), x - y);                          \
        SAME(f##width##_mul(a, b), x * y); SAME(f##width##_div(a, b), x / y);                          \
        SAME(f##width##_sqrt(a), __builtin_sqrt##suffix(x));                                           \
        SAME(f##width##_trunc(a), __builtin_trunc##suffix(x));                                         \
        SAME(f##width##_floor(a), __builtin_floor##suffix(x));                                         \
        SAME(f##width##_ceil(a), __builtin_ceil##suffix(x));                                           \
        SAME(f##width##_nearest(a), __builtin_nearbyint##suffix(x));                                   \
        SAME(f##width##_from_u64(whole), whole); SAME(f##width##_from_i64(whole), (i64)whole);         \
        SAME(f##width##_from_u32(whole), (u32)whole); SAME(f##width##_from_i32(whole), (i32)whole);    \
        CHECK(f##width##_lt(a, b) == (x < y) && f##width##_lteq(a, b) == (x <= y));                    \
        CHECK(f##width##_eq(a, b) == (x == y));                                                        \
        CHECK(!(x > -0x1p63 && x < 0x1p63) || f##width##_to_i64(a) == (u64)(i64)x);                    \
        CHECK(!(x > -1 && x < 0x1p64) || f##width##_to_u64(a) == (u64)x);                              \
        return 0;                                                                                      \
    }

COMPARE(32, float, 23, f)
COMPARE(64, double, 52, )

static int compare_others(void) {
    u64 a = operand(64, 52), b = operand(32, 23);
    union { double value; u64 bits; } wide = {.bits = a};
    union { float value; u32 bits; } narrow = {.bits = b};
    { __typeof__(narrow) host; SAME(demote(a), wide.value); }
    { __typeof__(wide) host; SAME(promote(b), narrow.value); }

    a = next() >> next() % 64, b = next() >> next() % 64 | 1;
    CHECK(divide_u64(a, b) == a / b && high_u64(a, b) == (u64)((unsigned __int128)a * b >> 64));
    CHECK(high_i64(a, -b) == (u64)((__int128)(i64)a * (i64)-b >> 64));
    return 0;
}

int main(void) {
    for (int round = 0; round < 1000000; round++) {
        if (compare32() || compare64() || compare_others()) return 1;
    }
    printf("all agree\n");
}
