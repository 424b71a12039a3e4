/* In place of libunwind, which Rust's library asks for. A board's program has no tables by which a stack could be walked: a panic ends
 * it, and every backtrace is empty. */

enum { END_OF_STACK = 5 };

int _Unwind_Backtrace(void *each_frame, void *context) { return END_OF_STACK; }
void __register_frame(void *tables) {}
void __deregister_frame(void *tables) {}

/* What is asked of frames, of which there are none. */
#define NEVER(name) void name(void) { __builtin_trap(); }
NEVER(_Unwind_FindEnclosingFunction)
NEVER(_Unwind_GetCFA)
NEVER(_Unwind_GetIP)
NEVER(_Unwind_VRS_Get)
