// Checks operations on paths.
#include "inspector.h"

#define REFUSED(path, how, error) GIVES(path_open(given, FOLLOW, path, how, READ, 0, 0, &(__wasi_fd_t){0}), error)

void paths(void) {
    __wasi_fd_t fd;
    char endless[300] = {0};
    OK(path_create_directory(given, "ü/"));
    GIVES(path_create_directory(given, "ü"), EEXIST);
    GIVES(path_create_directory(given, "no/such"), ENOENT);
    IS(status("./ü//.././digits").ino == status("digits").ino && status("ü///").filetype == __WASI_FILETYPE_DIRECTORY);
    REFUSED("", 0, ENOENT);
    REFUSED("digits/", 0, ENOTDIR);
    REFUSED("digits", __WASI_OFLAGS_CREAT | __WASI_OFLAGS_EXCL, EEXIST);
    REFUSED(memset(endless, 'x', sizeof endless - 1), __WASI_OFLAGS_CREAT, ENAMETOOLONG);
    REFUSED("/digits", 0, EPERM);
    REFUSED("ü/../..", 0, EPERM);
    GIVES(path_open(opened("ü", __WASI_OFLAGS_DIRECTORY, 0), 0, "../digits", 0, READ, 0, 0, &fd), EPERM);
    GIVES(path_open(opened("digits", 0, READ), 0, "below", 0, READ, 0, 0, &fd), ENOTDIR);
    GIVES(path_open(given, 0, "ü", 0, WRITE, 0, 0, &fd), EISDIR);
    OK(path_open(given, 0, "digits", 0, READ, 0, __WASI_FDFLAGS_NONBLOCK, &fd));
    GIVES(path_unlink_file(given, "ü"), EISDIR);
    GIVES(path_unlink_file(given, "digits/"), ENOTDIR);
    GIVES(path_remove_directory(given, "digits"), ENOTDIR);
    OK(path_remove_directory(given, "ü"));
    REFUSED("ü", 0, ENOENT);
}

void links(void) {
    uint8_t text[] = "--------";
    __wasi_size_t count;
    OK(path_symlink("later", given, "soft"));
    REFUSED("soft", 0, ENOENT);
    OK(path_link(given, 0, "digits", given, "later"));
    OK(fd_close(opened("soft", 0, READ)));
    IS(status("digits").nlink == 2 && status("soft").filetype == __WASI_FILETYPE_SYMBOLIC_LINK && status("soft").size == 5);
    OK(path_readlink(given, "soft", text, 3, &count));
    IS(count == 3 && memcmp(text, "lat-", 4) == 0);
    GIVES(path_readlink(given, "digits", text, 8, &count), EINVAL);
    GIVES(path_link(given, 0, "digits", given, "soft"), EEXIST);
    GIVES(path_link(given, 0, "nothing", given, "new"), ENOENT);
    GIVES(path_link(given, 0, ".", given, "new"), EPERM);
    GIVES(path_symlink("digits", given, "later"), EEXIST);
    GIVES(path_symlink("digits", given, "new/"), ENOENT);
    OK(path_symlink("/", given, "root"));
    REFUSED("root/etc/passwd", 0, ENOENT);
    OK(path_symlink("round", given, "round"));
    REFUSED("round", 0, ELOOP);
    OK(path_symlink("..", given, "out"));
    IS(status("out/given/digits").ino == status("digits").ino);
    REFUSED("out/..", 0, EPERM);
    OK(path_unlink_file(given, "soft"));
    IS(status("later").size == 11);
}

void renames(void) {
    __wasi_inode_t digits = status("digits").ino;
    OK(path_create_directory(given, "full"));
    OK(path_create_directory(given, "empty"));
    __wasi_fd_t full = opened("full", __WASI_OFLAGS_DIRECTORY, 0);
    opened("full/old", __WASI_OFLAGS_CREAT, WRITE);
    GIVES(path_rename(given, "digits", given, "empty"), EISDIR);
    GIVES(path_rename(given, "empty", given, "digits"), ENOTDIR);
    GIVES(path_rename(given, "empty", given, "full"), ENOTEMPTY);
    GIVES(path_rename(given, "full", full, "itself"), EINVAL);
    GIVES(path_rename(given, "digits", given, "../out"), EPERM);
    OK(path_rename(given, "full/", given, "empty/"));
    // The directory is unchanged after the rename.
    OK(path_rename(given, "digits", full, "old"));
    IS(status("empty/old").ino == digits);
    GIVES(path_rename(given, "digits", given, "again"), ENOENT);
}

// Reads one entry at a time, with a buffer that ends in the middle of the next entry.
void listings(void) {
    struct {
        __wasi_dirent_t entry;
        char name[16];
    } first = {0};
    __wasi_size_t count = 0;
    int entries = 0, letters = 0;
    for (char name[] = "a"; *name <= 'z'; ++*name) OK(path_create_directory(given, name));
    for (; entries < 100; entries++) {
        OK(fd_readdir(given, (uint8_t *)&first, sizeof first, first.entry.d_next, &count));
        if (count == 0) break;
        first.name[first.entry.d_namlen] = 0;
        // A partly filled buffer indicates the last entry.
        IS((count < sizeof first) == (entries == 28));
        if (*first.name == '.') continue;
        IS(first.entry.d_ino == status(first.name).ino && first.entry.d_type == status(first.name).filetype);
        if (first.entry.d_namlen == 1) letters ^= 1 << (*first.name - 'a');
    }
    IS(entries == 29 && letters == (1 << 26) - 1);
    IS(__wasi_fd_readdir(opened("digits", 0, READ), (uint8_t *)&first, sizeof first, 0, &count) != 0);
}
