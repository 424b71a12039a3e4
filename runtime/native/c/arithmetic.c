/* The operations that are too long to be inline. The linker keeps those that a module uses. */

#include "runtime.h"

enum Direction { INWARDS, OUTWARDS, NEAREST };

#define BITS 32
#include "soft_float.h"
#define BITS 64
#include "soft_float.h"

u64 soft_promote(u32 a) {
    u64 sign = (u64)(a >> 31) << 63;
    a &= 0x7fffffff;
    if (soft32_is_special(a)) return a > 0x7f800000 ? 0x7ff8ull << 48 : a ? sign | 0x7ffull << 52 : sign;

    i32 exponent;
    u64 mantissa = (u64)soft32_unpack(a, &exponent) << (62 - 23);
    return soft64_pack(sign, exponent - 127 + 1023, mantissa);
}

u32 soft_demote(u64 a) {
    u32 sign = (u32)(a >> 63) << 31;
    a &= ~0ull >> 1;
    if (soft64_is_special(a)) return a > 0x7ffull << 52 ? 0x7fc00000 : a ? sign | 0x7f800000 : sign;

    i32 exponent;
    u32 mantissa = soft64_shift(soft64_unpack(a, &exponent), 52 - 30);
    return soft32_pack(sign, exponent - 1023 + 127, mantissa);
}

u64 divide_u64(u64 a, u64 b) {
    if (a < b) return 0;
    if (a >> 32 == 0) return divide_u32(a, b);

    u64 quotient = 0;
    i32 places = __builtin_clzll(b) - __builtin_clzll(a);
    for (b <<= places; places >= 0; places--, b >>= 1) {
        quotient <<= 1;
        if (a >= b) a -= b, quotient |= 1;
    }
    return quotient;
}

#undef BYTEWISE
#define BYTEWISE(bits)                                                           \
    u##bits load_bytes##bits(u32 at) { return *(unaligned##bits *)at; }          \
    void store_bytes##bits(u32 at, u##bits value) { *(unaligned##bits *)at = value; }

BYTEWISE(8) BYTEWISE(16) BYTEWISE(32) BYTEWISE(64)

/* Returns whether words can be accessed at all of these addresses. */
INLINE u32 takes_words(u32 addresses) { return !IS_STRICT || addresses % 4 == 0; }
INLINE u32 load_word(u32 at) { return IS_STRICT ? aligned_load32(at) : load32(at); }
INLINE void store_word(u32 at, u32 value) { IS_STRICT ? aligned_store32(at, value) : store32(at, value); }

/* Copies 16 bytes, which may overlap. */
INLINE void copy_block(u32 to, u32 from) {
    u32 a = load_word(from), b = load_word(from + 4), c = load_word(from + 8), d = load_word(from + 12);
    store_word(to, a), store_word(to + 4, b), store_word(to + 8, c), store_word(to + 12, d);
}

void copy_memory(u32 to, u32 from, u32 length) {
    if (to - from >= length) {
        if (takes_words(to | from)) {
            for (; length >= 16; to += 16, from += 16, length -= 16) copy_block(to, from);
            for (; length >= 4; to += 4, from += 4, length -= 4) store_word(to, load_word(from));
        }
        while (length--) store8(to++, load8(from++));
        return;
    }

    if (takes_words((to + length) | (from + length))) {
        for (; length >= 16; length -= 16) copy_block(to + length - 16, from + length - 16);
    }
    while (length--) store8(to + length, load8(from + length));
}

void fill_memory(u32 to, u32 byte, u32 length) {
    for (; length && to % 4; length--) store8(to++, byte);

    u32 word = (u8)byte * 0x01010101u;
    for (; length >= 16; to += 16, length -= 16) aligned_store64(to, JOIN(word, word)), aligned_store64(to + 8, JOIN(word, word));
    for (; length >= 4; to += 4, length -= 4) aligned_store32(to, word);
    while (length--) store8(to++, byte);
}
