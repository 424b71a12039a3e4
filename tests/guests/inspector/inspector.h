// Checks WASI preview 1 against its specification, and compiled code in the areas where CPUs differ most. Prints each
// failed check and exits with their count. The directory `suite` has the test case for each topic.
#include <errno.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <wasi/api.h>

void is(int so, const char *what, int line, int error);
#define IS(so) do { int held = (so); is(held, #so, __LINE__, errno); } while (0)
// Asserts that a C library call fails with the given errno.
#define FAILS(call, with) IS((call) < 0 && errno == (with))
// Asserts the result of a raw WASI call. WASI's error numbers equal the C library's.
#define GIVES(call, error) IS((errno = __wasi_##call) == (error))
#define OK(call) GIVES(call, 0)

#define READ __WASI_RIGHTS_FD_READ
#define WRITE __WASI_RIGHTS_FD_WRITE
#define FOLLOW __WASI_LOOKUPFLAGS_SYMLINK_FOLLOW

// The preopened directory `given`, which contains one file, `digits`.
extern __wasi_fd_t given;
// Opens a path in `given` and asserts that this succeeds.
__wasi_fd_t opened(const char *path, __wasi_oflags_t how, __wasi_rights_t rights);
// Returns the status of a path without following a final symlink.
__wasi_filestat_t status(const char *path);

void clocks(void), chance(void), numbers(void), polls(void), streams(void);
void descriptors(void), offsets(void), times(void);
void links(void), listings(void), paths(void), renames(void);
void library(void);
