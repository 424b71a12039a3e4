/* The way from the interpreter to translated functions, and back. `glue.rs` writes the other side and the tables. */

#include "runtime.h"

/* The most bytes of the bytecode with which a function's start enters, and the bytes at a return address. */
#define START_BYTES 10
#define CALL_BYTES 5

typedef struct {
    /* The offsets of its bytecode, and that of its native code or 0. */
    u32 start, end, native;
    /* The stub that loads its arguments, and their numbers. */
    u16 stub;
    u8 integers, floats;
} Function;

/* What the interpreter needs to continue. It lies below the link, and above the registers to load. */
typedef struct {
    /* Both halves of its stack pointer. */
    u32 sp, checked;
    u32 stub, target, unused[2];
} Exit;

INLINE u32 run(State *s, const Function *function, u32 top, u32 entry) {
    return ((u32 (*)(State *, u32, u32))(s->base + function->native))(s, top, entry);
}

/* Returns the function that starts at an offset, if it has a record. */
INLINE const Function *starting_at(u32 base, u32 pc) {
    for (u32 slot = pc * HASH_FACTOR >> (32 - HASH_BITS);; slot = (slot + 1) % (1 << HASH_BITS)) {
        u32 record = ((const u32 *)(base + HASH))[slot];
        if (RARE(!record)) return 0;

        const Function *function = (const Function *)(base + record);
        if (!RARE(function->start != pc)) return function;
    }
}

/* Returns the translated function to which an offset belongs, if there is one. */
INLINE const Function *containing(u32 base, u32 pc) {
    const Function *first = (const Function *)(base + TABLE);
    for (u32 count = TABLE_LENGTH; count > 1; count -= count / 2) {
        if (first[count / 2].start <= pc) first += count / 2;
    }
    return first->start <= pc && pc < first->end && first->native ? first : 0;
}

u32 call_indirect(State *s, u32 top, u32 address) {
    u32 pc = address - s->base;
    const Function *function = starting_at(s->base, pc);
    if (!RARE(!function || !function->native)) return run(s, function, top, 0);

    s->top = top, s->pc = pc;
    return 1;
}

u32 suspend(State *s, u32 top, u32 sp, u32 pc) {
    aligned_store32(sp - LINK, top - LINK);
    aligned_store32(sp - LINK + 4, s->base + pc);
    return 1;
}

u32 defer(State *s, u32 top, u32 pc, enum Reason reason) {
    s->top = top, s->pc = pc, s->reason = reason;
    return 1;
}

u32 trap(State *s, u32 top, u32 sp, u32 pc) {
    defer(s, sp, pc, EXIT_TRAP);
    return suspend(s, top, sp, pc);
}

INLINE void copy(Value *to, const Value *from, u32 count) {
    for (; count; count--, to++, from++) to->low = from->low, to->high = from->high;
}

/* Prepares the interpreter to continue at `pc`, with the link below `top`. */
INLINE Exit *leave(State *s, u32 top, u32 pc, u32 stub, u32 integers, u32 floats) {
    Exit *exit = (Exit *)(top - LINK) - 1;
    exit->sp = top, exit->checked = ~(s->limit - AREA);
    exit->stub = s->base + STUBS + stub, exit->target = s->base + pc;

    Value *values = (Value *)exit - integers - floats;
    copy(values, s->x, integers);
    copy(values + integers, s->f, floats);
    return exit;
}

/*
 * Runs translated functions until the interpreter is needed. A stub has stored the registers at the stack pointer, and
 * `site` follows the call of that stub.
 *
 * Only the interpreter knows where its stack ends, so a frame below the lowest that it has allowed must start there. It
 * never uses the high half of its stack pointer, which therefore keeps the complement of that address.
 */
Exit *enter(u32 site, u64 stack, u32 fp) {
    u32 sp = stack, checked = ~(u32)(stack >> 32);
    State state, *s = &state;
    u32 base = s->base = ((u32)enter & ~1) - NATIVE;
    s->limit = (sp < checked ? sp : checked) + AREA;
    s->floor = native_sp - NATIVE_STACK;

    u32 top = fp + LINK, entry = site - base - CALL_BYTES;
    const Function *function = containing(base, entry);
    u32 integers = RESULT_INTEGERS, floats = RESULT_FLOATS;
    if (site - base - function->start <= START_BYTES) entry = 0, integers = function->integers, floats = function->floats;
    copy(s->x, (Value *)sp, integers);
    copy(s->f, (Value *)sp + integers, floats);

    for (;;) {
        s->reason = EXIT_CALL;
        if (!run(s, function, top, entry)) {
            entry = aligned_load32(top - LINK + 4) - base;
            function = containing(base, entry);
            if (!function) return leave(s, top, entry, STUB_RESULTS, RESULT_INTEGERS, RESULT_FLOATS);

            top = aligned_load32(top - LINK) + LINK;
            continue;
        }

        top = s->top, entry = 0;
        if (s->reason == EXIT_TRAP) return leave(s, top, s->pc, STUB_NOTHING, 0, 0);
        function = starting_at(base, s->pc);
        if (!function) return leave(s, top, s->pc, STUB_ARGUMENTS, ARGUMENT_INTEGERS, ARGUMENT_FLOATS);
        if (s->reason == EXIT_CALL) return leave(s, top, s->pc, function->stub, function->integers, function->floats);
    }
}
