// Usage: inspector TOPIC
#include <stdlib.h>

#include "inspector.h"

static int wrong;
__wasi_fd_t given;

void is(int so, const char *what, int line, int error) {
    if (!so) wrong++, printf("line %d: %s (errno %d)\n", line, what, error);
}

__wasi_fd_t opened(const char *path, __wasi_oflags_t how, __wasi_rights_t rights) {
    __wasi_fd_t fd = -1;
    OK(path_open(given, FOLLOW, path, how, rights, 0, 0, &fd));
    return fd;
}

__wasi_filestat_t status(const char *path) {
    __wasi_filestat_t about = {0};
    OK(path_filestat_get(given, 0, path, &about));
    return about;
}

static __wasi_fd_t preopen(const char *wanted) {
    __wasi_prestat_t about;
    for (__wasi_fd_t fd = 3; __wasi_fd_prestat_get(fd, &about) == 0; fd++) {
        char *name = calloc(about.u.dir.pr_name_len + 1, 1);
        OK(fd_prestat_dir_name(fd, (uint8_t *)name, about.u.dir.pr_name_len));
        if (strcmp(name, wanted) == 0) return fd;
    }
    return -1;
}

static char **words;

// Checks arguments and environment, and exits with 42 on success.
static void process(void) {
    for (char **word = words; *word; word++) printf("[%s]", *word);
    printf(" [%s][%s]\n", getenv("SUM"), getenv("EMPTY"));
    // The agent's environment must not leak into the guest.
    IS(!getenv("NOTIFY_SOCKET"));
    exit(wrong ? wrong : 42);
}

// The directory that a case names as `root` is the preopen "/", and the C library resolves paths against it.
static void root(void) {
    given = preopen("/");
    IS(status("digits").size == 11);
    OK(fd_close(opened("new", __WASI_OFLAGS_CREAT, WRITE)));
    IS(fopen("digits", "r") && fopen("/new", "r"));
}

#define TOPIC(name) {#name, name}
static const struct {
    const char *name;
    void (*ask)(void);
} TOPICS[] = {
    TOPIC(chance),  TOPIC(clocks), TOPIC(descriptors), TOPIC(library), TOPIC(links),   TOPIC(listings), TOPIC(numbers),
    TOPIC(offsets), TOPIC(paths),  TOPIC(polls),       TOPIC(process), TOPIC(renames), TOPIC(root),     TOPIC(streams),
    TOPIC(times),
};

int main(int argc, char **argv) {
    given = preopen("given");
    words = argv + 2;
    for (size_t n = 0; argc > 1 && n < sizeof TOPICS / sizeof *TOPICS; n++) {
        if (strcmp(argv[1], TOPICS[n].name) == 0) return TOPICS[n].ask(), wrong;
    }
    puts("no such topic");
    return 1;
}
