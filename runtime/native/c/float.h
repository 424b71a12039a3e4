/* The operations on floats of the width `BITS`. This file is included once for each width. */

#define FLOAT PASTE(f, BITS, )
#define WORD PASTE(u, BITS, )
#define OWN(name) PASTE(f, BITS, _##name)
#define SOFT(name) PASTE(soft, BITS, _##name)
#define SIGN ((WORD)1 << (BITS - 1))

INLINE WORD OWN(bits)(FLOAT a) { return ((union { FLOAT value; WORD bits; }){.value = a}).bits; }
INLINE FLOAT OWN(of)(WORD a) { return ((union { FLOAT value; WORD bits; }){.bits = a}).value; }

#define UNARY(name) \
    CONST WORD SOFT(name)(WORD a); \
    INLINE FLOAT OWN(name)(FLOAT a) { return OWN(of)(SOFT(name)(OWN(bits)(a))); }
#define BINARY(name) \
    CONST WORD SOFT(name)(WORD a, WORD b); \
    INLINE FLOAT OWN(name)(FLOAT a, FLOAT b) { return OWN(of)(SOFT(name)(OWN(bits)(a), OWN(bits)(b))); }

/* These FPUs have no instruction for the following. */
UNARY(trunc) UNARY(floor) UNARY(ceil) UNARY(nearest) BINARY(minimum) BINARY(maximum)

CONST WORD SOFT(from32)(u32 magnitude, u32 is_negative);
CONST WORD SOFT(from64)(u64 magnitude, u32 is_negative);
/* The result must fit. A negative one wraps. */
CONST u64 SOFT(to_integer)(WORD a);

INLINE FLOAT OWN(from_u64)(u64 a) { return OWN(of)(SOFT(from64)(a, 0)); }
INLINE FLOAT OWN(from_i64)(i64 a) { return OWN(of)(SOFT(from64)(a < 0 ? -a : a, a < 0)); }
INLINE u64 OWN(to_u64)(FLOAT a) { return SOFT(to_integer)(OWN(bits)(a)); }
INLINE u64 OWN(to_i64)(FLOAT a) { return OWN(to_u64)(a); }
INLINE FLOAT OWN(copysign)(FLOAT a, FLOAT b) { return OWN(of)((OWN(bits)(a) & ~SIGN) | (OWN(bits)(b) & SIGN)); }

#if PASTE(HARD_, BITS, )

/* These are assembly because clang reduces `a * 1`, `a - 0` and the like to `a`, which leaves a signalling NaN. */
#if BITS == 32
#define VFP(name) __asm__("v" #name ".f32 %0, %1, %2" : "=t"(result) : "t"(a), "t"(b))
#else
#define VFP(name) __asm__("v" #name ".f64 %P0, %P1, %P2" : "=w"(result) : "w"(a), "w"(b))
#endif
#define ARITHMETIC(name) INLINE FLOAT OWN(name)(FLOAT a, FLOAT b) { FLOAT result; VFP(name); return result; }

ARITHMETIC(add) ARITHMETIC(sub) ARITHMETIC(mul) ARITHMETIC(div)

#undef VFP

INLINE FLOAT OWN(neg)(FLOAT a) { return -a; }
INLINE FLOAT OWN(abs)(FLOAT a) { return BITS == 32 ? (FLOAT)__builtin_fabsf(a) : (FLOAT)__builtin_fabs(a); }
INLINE FLOAT OWN(sqrt)(FLOAT a) { return BITS == 32 ? (FLOAT)__builtin_sqrtf(a) : (FLOAT)__builtin_sqrt(a); }
INLINE u32 OWN(eq)(FLOAT a, FLOAT b) { return a == b; }
INLINE u32 OWN(lt)(FLOAT a, FLOAT b) { return a < b; }
INLINE u32 OWN(lteq)(FLOAT a, FLOAT b) { return a <= b; }
INLINE FLOAT OWN(from_u32)(u32 a) { return a; }
INLINE FLOAT OWN(from_i32)(i32 a) { return a; }
INLINE u32 OWN(to_u32)(FLOAT a) { return a; }
INLINE u32 OWN(to_i32)(FLOAT a) { return (i32)a; }

#else

BINARY(add) BINARY(mul) BINARY(div) UNARY(sqrt)

/* Returns -1, 0 or 1, or 2 if one is NaN. */
CONST i32 SOFT(compare)(WORD a, WORD b);

INLINE FLOAT OWN(sub)(FLOAT a, FLOAT b) { return SOFT(add)(a, b ^ SIGN); }
INLINE FLOAT OWN(neg)(FLOAT a) { return a ^ SIGN; }
INLINE FLOAT OWN(abs)(FLOAT a) { return a & ~SIGN; }
INLINE u32 OWN(eq)(FLOAT a, FLOAT b) { return SOFT(compare)(a, b) == 0; }
INLINE u32 OWN(lt)(FLOAT a, FLOAT b) { return SOFT(compare)(a, b) < 0; }
INLINE u32 OWN(lteq)(FLOAT a, FLOAT b) { return SOFT(compare)(a, b) <= 0; }
INLINE FLOAT OWN(from_u32)(u32 a) { return SOFT(from32)(a, 0); }
INLINE FLOAT OWN(from_i32)(i32 a) { return SOFT(from32)(a < 0 ? -a : a, a < 0); }
INLINE u32 OWN(to_u32)(FLOAT a) { return OWN(to_u64)(a); }
INLINE u32 OWN(to_i32)(FLOAT a) { return OWN(to_u64)(a); }

#endif

INLINE u32 OWN(neq)(FLOAT a, FLOAT b) { return !OWN(eq)(a, b); }

#undef BITS
#undef UNARY
#undef BINARY
