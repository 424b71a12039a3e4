// Checks operations on open file descriptors.
#include <unistd.h>

#include "inspector.h"

void descriptors(void) {
    char byte;
    __wasi_fdstat_t about;
    __wasi_prestat_t preopen;
    __wasi_filesize_t at;
    __wasi_fd_t reader = opened("digits", 0, READ), writer = opened("digits", 0, WRITE), folder = opened(".", __WASI_OFLAGS_DIRECTORY, 0);
    OK(fd_fdstat_get(reader, &about));
    IS(about.fs_filetype == __WASI_FILETYPE_REGULAR_FILE && (about.fs_rights_base & (READ | WRITE)) == READ && about.fs_flags == 0);
    IS(write(reader, "x", 1) < 0 && read(writer, &byte, 1) < 0 && ftruncate(reader, 0) < 0);
    GIVES(fd_prestat_get(folder, &preopen), EBADF);
    GIVES(fd_prestat_dir_name(given, (uint8_t *)&byte, 1), ENAMETOOLONG);
    // File operations fail on a directory.
    GIVES(fd_seek(folder, 0, __WASI_WHENCE_END, &at), EBADF);
    IS(read(folder, &byte, 1) < 0 && write(folder, "x", 1) < 0 && ftruncate(folder, 0) < 0);
    // An engine may omit these functions if it returns ENOTSUP.
    GIVES(fd_allocate(writer, 0, 100), ENOTSUP);
    GIVES(fd_fdstat_set_rights(writer, 0, 0), ENOTSUP);

    // An open file survives unlinking, and keeps its offset when it is renumbered.
    OK(path_unlink_file(given, "digits"));
    IS(read(reader, &byte, 1) == 1 && byte == '0');
    OK(fd_renumber(reader, writer));
    IS(read(writer, &byte, 1) == 1 && byte == '1');
    GIVES(fd_close(reader), EBADF);
    GIVES(fd_renumber(reader, writer), EBADF);
    OK(fd_close(given));
    GIVES(fd_fdstat_get(given, &about), EBADF);
    OK(fd_fdstat_get(folder, &about));
    IS(about.fs_filetype == __WASI_FILETYPE_DIRECTORY);
}

void offsets(void) {
    static uint8_t much[300000], back[sizeof much];
    char text[16];
    __wasi_filesize_t at;
    __wasi_size_t count;
    __wasi_fd_t file = opened("digits", 0, READ | WRITE);
    OK(fd_advise(file, 0, 1000, __WASI_ADVICE_SEQUENTIAL));
    // An empty buffer in a vectored read does not indicate the end of the file.
    OK(fd_read(file, (__wasi_iovec_t[]){{back, 0}, {back, 3}}, 2, &count));
    IS(count == 3 && pread(file, text, 4, 9) == 2 && pread(file, text, 4, 1LL << 32) == 0 && pwrite(file, "!", 1, 13) == 1);
    OK(fd_tell(file, &at));
    IS(at == 3 && pread(opened("digits", 0, READ), text, 16, 9) == 5 && memcmp(text, "9\n\0\0!", 5) == 0);
    OK(fd_seek(file, 1LL << 33, __WASI_WHENCE_CUR, &at));
    IS(at == (1LL << 33) + 3 && status("digits").size == 14);
    OK(fd_fdstat_set_flags(file, __WASI_FDFLAGS_APPEND));
    IS(lseek(file, 0, SEEK_SET) == 0 && write(file, "A", 1) == 1 && status("digits").size == 15);
    OK(fd_fdstat_set_flags(file, 0));
    IS(lseek(file, 0, SEEK_SET) == 0 && write(file, "B", 1) == 1 && status("digits").size == 15);
    OK(fd_filestat_set_size(file, 1LL << 32));
    IS(status("digits").size == 1LL << 32);
    file = opened("digits", __WASI_OFLAGS_TRUNC, READ | WRITE);
    IS(status("digits").size == 0);
    for (size_t n = 0; n < sizeof much; n++) much[n] = n % 251;
    FILE *stream = fdopen(file, "r+");
    IS(fwrite(much, sizeof much, 1, stream) == 1 && fseek(stream, 0, SEEK_SET) == 0 && fread(back, sizeof back, 1, stream) == 1);
    IS(memcmp(much, back, sizeof much) == 0);
}

void times(void) {
    // The second timestamp is in 2065, which overflows a signed 32-bit number of seconds.
    const __wasi_timestamp_t early = 1000000000123456789, late = 3000000000987654321;
    __wasi_filestat_t about;
    __wasi_fd_t file = opened("digits", 0, READ | WRITE);
    OK(fd_filestat_set_times(file, early, early, __WASI_FSTFLAGS_ATIM | __WASI_FSTFLAGS_MTIM));
    OK(fd_filestat_set_times(file, 0, late, __WASI_FSTFLAGS_MTIM));
    OK(fd_filestat_get(file, &about));
    IS(about.atim == early && about.mtim == late);
    GIVES(fd_filestat_set_times(file, 0, 0, __WASI_FSTFLAGS_MTIM | __WASI_FSTFLAGS_MTIM_NOW), EINVAL);
    OK(path_symlink("digits", given, "link"));
    OK(path_filestat_set_times(given, 0, "link", 0, early, __WASI_FSTFLAGS_MTIM));
    IS(status("link").mtim == early && status("digits").mtim == late);
    OK(path_filestat_set_times(given, FOLLOW, "link", 0, 0, __WASI_FSTFLAGS_MTIM_NOW));
    IS(status("link").mtim == early && status("digits").mtim > early && status("digits").mtim < late);
}
