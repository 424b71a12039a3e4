/*
 * The convention of translated functions, and the operations that they use.
 *
 * A function's registers are C variables, and its frame is on Pulley's stack as in the interpreter. Arguments and results
 * pass through the `State`. It returns 0 if it has finished. Otherwise the interpreter has to take over: each function
 * on the native stack then saves its variables in its frame, links the frame to that of its callee, and returns 1.
 * Later, each is resumed by a call whose `entry` is the offset of its return address.
 */
#pragma GCC visibility push(hidden)

#include "layout.h"

typedef __UINT8_TYPE__ u8;
typedef __UINT16_TYPE__ u16;
typedef unsigned int u32;
typedef unsigned long long u64;
typedef signed char i8;
typedef short i16;
typedef int i32;
typedef long long i64;

#define INLINE static inline __attribute__((always_inline))
#define COLD __attribute__((cold, noinline))
#define RARE(condition) __builtin_expect(!!(condition), 0)
#define JOIN(low, high) ((u64)(high) << 32 | (low))
#define SPLIT(low, high, value) do { u64 whole = (value); low = whole; high = whole >> 32; } while (0)

/* Without an FPU for its width, a float is its bits. */
#if defined(__ARM_FP) && __ARM_FP & 4
#define HARD_32 1
typedef float f32;
#else
#define HARD_32 0
typedef u32 f32;
#endif
#if defined(__ARM_FP) && __ARM_FP & 8
#define HARD_64 1
typedef double f64;
#else
#define HARD_64 0
typedef u64 f64;
#endif

/* A register of Pulley in memory. */
typedef union __attribute__((packed, aligned(4))) {
    struct { u32 low, high; };
    f32 single;
    f64 real;
} Value;

#define SLOT(address) (*(Value *)(address))

/* The bytes at the top of a frame, which hold the frame pointer and the return address of its caller. */
#define LINK 8

enum Reason {
    /* The interpreter must start the function at `pc`. */
    EXIT_CALL,
    /* That function must start on an empty native stack. */
    EXIT_DEEP,
    EXIT_TRAP,
};

typedef struct {
    /* The address of the text. Each `pc` is relative to it. */
    u32 base;
    /* The lowest stack pointer for a frame, and the lowest native one for a call. */
    u32 limit, floor;
    /* The cause of an exit, and the top of the frame that would be next. */
    u32 reason, pc, top;
    Value x[INTEGERS], f[FLOATS];
} State;

#if defined(__arm__) || defined(__riscv)
register u32 native_sp __asm__("sp");
#endif

/* `top` is the stack pointer of the caller. */
#define FUNCTION(name) u32 name(State *restrict s, u32 top, u32 entry)

u32 call_indirect(State *s, u32 top, u32 address);
COLD u32 suspend(State *s, u32 top, u32 sp, u32 pc);
COLD u32 defer(State *s, u32 top, u32 pc, enum Reason reason);
COLD u32 trap(State *s, u32 top, u32 sp, u32 pc);

void copy_memory(u32 to, u32 from, u32 length);
void fill_memory(u32 to, u32 byte, u32 length);

/*
 * Another thread advances the epoch, which the bytecode reads with an ordinary load of 64 bits. Without a barrier, clang
 * moves that load out of a loop, which then cannot be preempted. `volatile` would select LDRD, which needs alignment.
 */
INLINE void before_load(u32 bits) {
    if (POLLS_EPOCH && bits == 64) __asm__ volatile("" ::: "memory");
}

/* Arm can access a word at any address. RISC-V may trap, so it tests the address first. */
#define ACCESS(bits, alignment)                                                                                          \
    typedef u##bits __attribute__((aligned(alignment))) aligned##bits;                                                   \
    typedef u##bits __attribute__((aligned(1))) unaligned##bits;                                                         \
    INLINE u##bits aligned_load##bits(u32 at) { before_load(bits); return *(aligned##bits *)at; }                        \
    INLINE void aligned_store##bits(u32 at, u##bits value) { *(aligned##bits *)at = value; }                             \
    INLINE u##bits load##bits(u32 at) {                                                                                  \
        before_load(bits);                                                                                               \
        if (!IS_STRICT) return *(unaligned##bits *)at;                                                                   \
        return RARE(at % alignment) ? load_bytes##bits(at) : aligned_load##bits(at);                                     \
    }                                                                                                                    \
    INLINE void store##bits(u32 at, u##bits value) {                                                                     \
        if (!IS_STRICT) *(unaligned##bits *)at = value;                                                                  \
        else if (RARE(at % alignment)) store_bytes##bits(at, value);                                                     \
        else aligned_store##bits(at, value);                                                                             \
    }

#ifdef __riscv
#define IS_STRICT 1
#else
#define IS_STRICT 0
#endif

#define BYTEWISE(bits)                                                                                                   \
    COLD __attribute__((pure)) u##bits load_bytes##bits(u32 at);                                                         \
    COLD void store_bytes##bits(u32 at, u##bits value);

BYTEWISE(8) BYTEWISE(16) BYTEWISE(32) BYTEWISE(64)
ACCESS(8, 1) ACCESS(16, 2) ACCESS(32, 4) ACCESS(64, 4)

#define CONST __attribute__((const))

CONST u64 divide_u64(u64 a, u64 b);

/* The divisor is not 0, and the quotient does not overflow. */
#if defined(__riscv) || defined(__ARM_FEATURE_IDIV)
INLINE u32 divide_u32(u32 a, u32 b) { return a / b; }
INLINE u32 divide_i32(i32 a, i32 b) { return a / b; }
#else
/* A double holds both operands and the integer part of their quotient exactly. */
INLINE u32 divide_u32(u32 a, u32 b) { return (double)a / (double)b; }
INLINE u32 divide_i32(i32 a, i32 b) { return (i32)((double)a / (double)b); }
#endif

INLINE u64 divide_i64(i64 a, i64 b) {
    u64 quotient = divide_u64(a < 0 ? -a : a, b < 0 ? -b : b);
    return (a ^ b) < 0 ? -quotient : quotient;
}

/* The high half of a product. */
INLINE u32 high_u32(u32 a, u32 b) { return (u64)a * b >> 32; }

INLINE u64 high_u64(u64 a, u64 b) {
    u64 middle = (a >> 32) * (u32)b + high_u32(a, b);
    return (a >> 32) * (b >> 32) + (middle >> 32) + (((u32)a * (b >> 32) + (u32)middle) >> 32);
}

INLINE u64 high_i64(u64 a, u64 b) { return high_u64(a, b) - ((i64)a < 0 ? b : 0) - ((i64)b < 0 ? a : 0); }

#define PASTE_(a, b, c) a##b##c
#define PASTE(a, b, c) PASTE_(a, b, c)

#define BITS 32
#include "float.h"
#define BITS 64
#include "float.h"

CONST u64 soft_promote(u32 a);
CONST u32 soft_demote(u64 a);

#if HARD_64
/* In C, clang would remove a pair of these, which leaves a signalling NaN. */
INLINE f64 promote(f32 a) { f64 result; __asm__("vcvt.f64.f32 %P0, %1" : "=w"(result) : "t"(a)); return result; }
INLINE f32 demote(f64 a) { f32 result; __asm__("vcvt.f32.f64 %0, %P1" : "=t"(result) : "w"(a)); return result; }
#else
INLINE f64 promote(f32 a) { return soft_promote(f32_bits(a)); }
INLINE f32 demote(f64 a) { return f32_of(soft_demote(a)); }
#endif
