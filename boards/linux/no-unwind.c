/* Stubs for libunwind, which Rust's standard library links against. Board binaries have no unwind tables, so a panic
 * aborts and every backtrace is empty. */

enum { END_OF_STACK = 5 };

int _Unwind_Backtrace(void *each_frame, void *context) { return END_OF_STACK; }
void __register_frame(void *tables) {}
void __deregister_frame(void *tables) {}

/* Frame accessors. They are never called, because no frames are reported. */
#define NEVER(name) void name(void) { __builtin_trap(); }
NEVER(_Unwind_FindEnclosingFunction)
NEVER(_Unwind_GetCFA)
NEVER(_Unwind_GetIP)
NEVER(_Unwind_VRS_Get)
