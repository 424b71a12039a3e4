/*
 * IEEE 754 arithmetic on the bits of floats of the width `BITS`, with rounding to the nearest even. Each NaN that it
 * returns is the canonical one, as WebAssembly allows. clang has no such library for these targets.
 */

#define FRACTION (BITS == 32 ? 23 : 52)
#define BIAS (BITS == 32 ? 127 : 1023)
/* The number of bits below the last place, while the leading one is the second highest bit of a word. */
#define EXTRA (BITS - 2 - FRACTION)
#define HIDDEN ((WORD)1 << FRACTION)
#define INFINITE ((WORD)(2 * BIAS + 1) << FRACTION)
#define NAN (INFINITE | HIDDEN >> 1)
#define ONE ((WORD)BIAS << FRACTION)

/* Shifts right, and sets the lowest bit if any is lost. */
INLINE WORD SOFT(shift)(WORD a, u32 count) {
    return count >= BITS ? a != 0 : a >> count | (a << 1 << (BITS - 1 - count) != 0);
}

/* Rounds a mantissa with `EXTRA` bits, whose exponent is biased. */
INLINE WORD SOFT(pack)(WORD sign, i32 exponent, WORD mantissa) {
    if (RARE((u32)exponent - 1 >= 2 * BIAS)) {
        if (exponent > 0) return sign | INFINITE;
        mantissa = SOFT(shift)(mantissa, 1 - exponent);
        exponent = 1;
    }

    /* The leading one, and any carry, add to the exponent. */
    mantissa += ((WORD)1 << (EXTRA - 1)) - 1 + (mantissa >> EXTRA & 1);
    return sign | (((WORD)(exponent - 1) << FRACTION) + (mantissa >> EXTRA));
}

/* Returns the mantissa of a finite magnitude other than 0, with its leading one at `HIDDEN`. */
INLINE WORD SOFT(unpack)(WORD a, i32 *exponent) {
    *exponent = a >> FRACTION;
    a &= HIDDEN - 1;
    if (!RARE(*exponent == 0)) return a | HIDDEN;

    for (*exponent = 1; a < HIDDEN; a <<= 1) --*exponent;
    return a;
}

/* Returns whether a magnitude is 0, infinite or NaN. */
INLINE u32 SOFT(is_special)(WORD a) { return a - 1 >= INFINITE - 1; }

WORD SOFT(add)(WORD a, WORD b) {
    if (a << 1 < b << 1) {
        WORD smaller = a;
        a = b, b = smaller;
    }
    WORD large = a & ~SIGN, small = b & ~SIGN;
    if (RARE(large >= INFINITE)) return large > INFINITE || (a ^ b) == SIGN ? NAN : a;
    if (RARE(small == 0)) return large ? a : a & b;

    i32 exponent, other;
    WORD sum = SOFT(unpack)(large, &exponent) << EXTRA, term = SOFT(unpack)(small, &other) << EXTRA;
    term = SOFT(shift)(term, exponent - other);
    if ((a ^ b) & SIGN) {
        if ((sum -= term) == 0) return 0;
        for (; sum < SIGN >> 1; sum <<= 1) exponent--;
    } else if ((sum += term) & SIGN) {
        sum = sum >> 1 | (sum & 1);
        exponent++;
    }
    return SOFT(pack)(a & SIGN, exponent, sum);
}

WORD SOFT(mul)(WORD a, WORD b) {
    WORD sign = (a ^ b) & SIGN;
    a &= ~SIGN, b &= ~SIGN;
    if (RARE(SOFT(is_special)(a) || SOFT(is_special)(b))) {
        if (a < INFINITE && b < INFINITE) return sign;
        return a > INFINITE || b > INFINITE || !a || !b ? NAN : sign | INFINITE;
    }

    i32 exponent, other;
    a = SOFT(unpack)(a, &exponent) << EXTRA, b = SOFT(unpack)(b, &other) << (EXTRA + 1);
    WORD product = PASTE(high_u, BITS, )(a, b) | (a * b != 0);
    exponent += other - BIAS + 1;
    if (product < SIGN >> 1) product <<= 1, exponent--;
    return SOFT(pack)(sign, exponent, product);
}

WORD SOFT(div)(WORD a, WORD b) {
    WORD sign = (a ^ b) & SIGN;
    a &= ~SIGN, b &= ~SIGN;
    if (RARE(SOFT(is_special)(a) || SOFT(is_special)(b))) {
        if (a > INFINITE || b > INFINITE || a == b) return NAN;
        return a == INFINITE || b == 0 ? sign | INFINITE : sign;
    }

    i32 exponent, other;
    a = SOFT(unpack)(a, &exponent), b = SOFT(unpack)(b, &other);
    exponent += BIAS - other;
    if (a < b) a <<= 1, exponent--;

    WORD quotient = 0;
    for (; quotient < HIDDEN << 1; a <<= 1) {
        quotient <<= 1;
        if (a >= b) a -= b, quotient |= 1;
    }
    return SOFT(pack)(sign, exponent, quotient << (EXTRA - 1) | (a != 0));
}

WORD SOFT(sqrt)(WORD a) {
    if (a << 1 == 0 || a == INFINITE) return a;
    if (a > INFINITE) return NAN;

    i32 exponent;
    WORD rest = SOFT(unpack)(a, &exponent) << 1, root = 0;
    exponent -= BIAS;
    rest <<= exponent & 1;

    for (WORD bit = HIDDEN << 1; bit; bit >>= 1, rest <<= 1) {
        WORD step = 2 * root + bit;
        if (step <= rest) rest -= step, root += bit;
    }
    return SOFT(pack)(0, (exponent >> 1) + BIAS, root << (EXTRA - 1) | (rest != 0));
}

i32 SOFT(compare)(WORD a, WORD b) {
    if ((a & ~SIGN) > INFINITE || (b & ~SIGN) > INFINITE) return 2;
    if (a == b || (a | b) << 1 == 0) return 0;
    return ((a | b) & SIGN ? a > b : a < b) ? -1 : 1;
}

/* Of two zeros, the negative one is less. */
WORD SOFT(minimum)(WORD a, WORD b) {
    i32 order = SOFT(compare)(a, b);
    return order == 2 ? NAN : order == 0 ? a | b : order < 0 ? a : b;
}

WORD SOFT(maximum)(WORD a, WORD b) {
    i32 order = SOFT(compare)(a, b);
    return order == 2 ? NAN : order == 0 ? a & b : order < 0 ? b : a;
}

static WORD SOFT(round)(WORD a, enum Direction direction) {
    WORD sign = a & SIGN, magnitude = a & ~SIGN;
    i32 exponent = (i32)(magnitude >> FRACTION) - BIAS;
    if (exponent >= FRACTION) return magnitude > INFINITE ? NAN : a;
    if (exponent < 0) {
        u32 is_one = direction == NEAREST ? magnitude > ONE - HIDDEN : direction == OUTWARDS && magnitude;
        return sign | (is_one ? ONE : 0);
    }

    WORD unit = HIDDEN >> exponent;
    if (direction == OUTWARDS) magnitude += unit - 1;
    if (direction == NEAREST) magnitude += unit / 2 - 1 + (((magnitude | HIDDEN) & unit) != 0);
    return sign | (magnitude & -unit);
}

WORD SOFT(trunc)(WORD a) { return SOFT(round)(a, INWARDS); }
WORD SOFT(floor)(WORD a) { return SOFT(round)(a, a & SIGN ? OUTWARDS : INWARDS); }
WORD SOFT(ceil)(WORD a) { return SOFT(round)(a, a & SIGN ? INWARDS : OUTWARDS); }
WORD SOFT(nearest)(WORD a) { return SOFT(round)(a, NEAREST); }

WORD SOFT(from32)(u32 magnitude, u32 is_negative) {
    if (!magnitude) return 0;
    u32 zeros = __builtin_clz(magnitude);
    WORD mantissa = SOFT(shift)((WORD)(magnitude << zeros) << (BITS - 32), 1);
    return SOFT(pack)(is_negative ? SIGN : 0, BIAS + 31 - zeros, mantissa);
}

WORD SOFT(from64)(u64 magnitude, u32 is_negative) {
    if (!magnitude) return 0;
    u32 zeros = __builtin_clzll(magnitude);
    magnitude <<= zeros;
    WORD mantissa = magnitude >> (65 - BITS) | (magnitude << (BITS - 1) != 0);
    return SOFT(pack)(is_negative ? SIGN : 0, BIAS + 63 - zeros, mantissa);
}

u64 SOFT(to_integer)(WORD a) {
    i32 exponent = (i32)((a & ~SIGN) >> FRACTION) - BIAS;
    if (exponent < 0) return 0;

    u64 mantissa = (a & (HIDDEN - 1)) | HIDDEN;
    mantissa = exponent >= FRACTION ? mantissa << (exponent - FRACTION) : mantissa >> (FRACTION - exponent);
    return a & SIGN ? -mantissa : mantissa;
}

#undef BITS
