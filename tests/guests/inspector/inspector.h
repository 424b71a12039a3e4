// Asks of WASI preview 1 what its specification promises, and of compiled code what differs most between processors. It says each
// line that is not so, and ends with their number. The folder `suite` says how each topic is started.
#include <errno.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <wasi/api.h>

void is(int so, const char *what, int line, int error);
#define IS(so) do { int held = (so); is(held, #so, __LINE__, errno); } while (0)
// Of the C library.
#define FAILS(call, with) IS((call) < 0 && errno == (with))
// Of WASI itself, whose numbers for errors are the library's.
#define GIVES(call, error) IS((errno = __wasi_##call) == (error))
#define OK(call) GIVES(call, 0)

#define READ __WASI_RIGHTS_FD_READ
#define WRITE __WASI_RIGHTS_FD_WRITE
#define FOLLOW __WASI_LOOKUPFLAGS_SYMLINK_FOLLOW

// The folder `given`, which has one file: `digits`.
extern __wasi_fd_t given;
// Opens something in it, which has to go well.
__wasi_fd_t opened(const char *path, __wasi_oflags_t how, __wasi_rights_t rights);
// Of the path itself, if it is a link.
__wasi_filestat_t status(const char *path);

void clocks(void), chance(void), numbers(void), polls(void), streams(void);
void descriptors(void), offsets(void), times(void);
void links(void), listings(void), paths(void), renames(void);
void library(void);
