// Checks files and directories through the C library, in the container's own /tmp.
#include <dirent.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "inspector.h"

static void files(void) {
    char text[16] = {0};
    struct stat about;
    const off_t far = 5LL << 30;
    FAILS(open("/tmp/a", O_RDONLY), ENOENT);
    int file = open("/tmp/a", O_RDWR | O_CREAT | O_EXCL, 0644);
    FAILS(open("/tmp/a", O_RDWR | O_CREAT | O_EXCL, 0644), EEXIST);
    IS(write(file, "abcdef", 6) == 6 && lseek(file, -4, SEEK_END) == 2);
    IS(pwrite(file, "X", 1, 3) == 1 && pread(file, text, 2, 0) == 2 && strcmp(text, "ab") == 0);
    IS(read(file, text, 9) == 4 && strcmp(text, "cXef") == 0 && read(file, text, 9) == 0);
    FAILS(lseek(file, -7, SEEK_CUR), EINVAL);
    IS(pwrite(file, "Y", 1, far) == 1 && fstat(file, &about) == 0 && about.st_size == far + 1);
    IS(ftruncate(file, 2) == 0 && fsync(file) == 0 && fdatasync(file) == 0);
    IS(write(open("/tmp/a", O_WRONLY | O_APPEND), "Z", 1) == 1 && pread(file, text, 9, 0) == 3 && text[2] == 'Z');
    IS(write(open("/tmp/a", O_RDONLY), "Z", 1) < 0);
    IS(futimens(file, (struct timespec[]){{1000, 0}, {2000, 0}}) == 0 && stat("/tmp/a", &about) == 0 && about.st_mtime == 2000);
    IS(__wasi_sock_shutdown(file, __WASI_SDFLAGS_RD) == __WASI_ERRNO_NOTSOCK);
    IS(!isatty(file) && close(file) == 0);
    FAILS(close(file), EBADF);
    IS(__wasi_sock_shutdown(file, __WASI_SDFLAGS_RD) == __WASI_ERRNO_BADF);
}

static void folders(void) {
    char name[80];
    struct stat one, other;
    IS(mkdir("/tmp/d", 0755) == 0 && link("/tmp/a", "/tmp/d/hard") == 0 && symlink("hard", "/tmp/d/soft") == 0);
    IS(stat("/tmp/a", &one) == 0 && stat("/tmp/d/soft", &other) == 0 && one.st_ino == other.st_ino && one.st_nlink == 2);
    IS(lstat("/tmp/d/soft", &other) == 0 && S_ISLNK(other.st_mode) && one.st_ino != other.st_ino);
    IS(readlink("/tmp/d/soft", name, sizeof name) == 4);
    FAILS(open("/tmp/d/soft", O_RDONLY | O_NOFOLLOW), ELOOP);
    FAILS(open("/tmp/a", O_RDONLY | O_DIRECTORY), ENOTDIR);
    FAILS(rmdir("/tmp/d"), ENOTEMPTY);
    IS(rename("/tmp/d", "/tmp/e") == 0 && unlink("/tmp/e/hard") == 0);
    FAILS(stat("/tmp/e/soft", &other), ENOENT);
    // More entries than one call can return.
    for (int n = 0; n < 60; n++) IS(sprintf(name, "/tmp/e/%064d", n) && close(creat(name, 0644)) == 0);
    int listed = 0;
    DIR *folder = opendir("/tmp/e");
    for (struct dirent *entry; folder && (entry = readdir(folder));) listed += entry->d_type == DT_REG;
    IS(listed == 60);
}

void library(void) {
    files();
    folders();
}
