// Asks of WASI preview 1 what its specification promises, and of compiled code what differs most between processors. It says each
// line that is not so, and ends with their number.
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <math.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>
#include <wasi/api.h>

static int wrong;
#define IS(so) ((so) ? 0 : (wrong++, printf("line %d: %s (errno %d)\n", __LINE__, #so, errno)))
#define FAILS(call, with) IS((call) < 0 && errno == (with))

static void clocks(void) {
    __wasi_timestamp_t step, before, after;
    for (__wasi_clockid_t clock = __WASI_CLOCKID_REALTIME; clock <= __WASI_CLOCKID_MONOTONIC; clock++) {
        IS(__wasi_clock_res_get(clock, &step) == 0 && step > 0);
        IS(__wasi_clock_time_get(clock, 1, &before) == 0 && usleep(2000) == 0);
        IS(__wasi_clock_time_get(clock, 1, &after) == 0 && after > before);
    }
    IS(time(NULL) > 1700000000);
    IS(__wasi_sched_yield() == 0);
}

static void chance(void) {
    static uint8_t drawn[100000], none[32];
    IS(__wasi_random_get(drawn, 0) == 0 && memcmp(drawn, none, 32) == 0);
    IS(__wasi_random_get(drawn, sizeof drawn - 32) == 0 && memcmp(drawn, drawn + 16384, 32) != 0);
    IS(memcmp(drawn + sizeof drawn - 64, none, 32) != 0 && memcmp(drawn + sizeof drawn - 32, none, 32) == 0);
}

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
    // More than one call can list.
    for (int n = 0; n < 60; n++) IS(sprintf(name, "/tmp/e/%064d", n) && close(creat(name, 0644)) == 0);
    int listed = 0;
    DIR *folder = opendir("/tmp/e");
    for (struct dirent *entry; folder && (entry = readdir(folder));) listed += entry->d_type == DT_REG;
    IS(listed == 60);
}

static void numbers(void) {
    volatile int64_t least = INT64_MIN, seven = -7;
    volatile uint32_t bits = 0x80000f00;
    volatile double half = 2.5, zero = 0, huge = 1.8e19;
    IS(least / seven == 1317624576693539401 && least % seven == -1 && (uint64_t)seven / 3 == 6148914691236517203);
    IS(__builtin_clz(bits) == 0 && __builtin_ctz(bits) == 8 && __builtin_popcount(bits) == 5);
    IS((bits << 4 | bits >> 28) == 0xf008 && (int32_t)bits >> 31 == -1 && (uint64_t)bits * bits == 0x40000f0000e10000);
    IS(rint(half) == 2 && floor(-half) == -3 && ceil(half) == 3 && trunc(-half) == -2 && sqrt(half * half) == half);
    IS(isnan(zero / zero) && isinf(1 / zero) && signbit(-zero) && (uint64_t)huge == 18000000000000000000u);
}

int main(int argc, char **argv) {
    IS(argc == 3 && strcmp(argv[1], "two words") == 0 && strcmp(argv[2], "ü") == 0);
    IS(getenv("HOSTNAME") && !getenv("NOTIFY_SOCKET"));
    clocks();
    chance();
    files();
    folders();
    numbers();
    return wrong;
}
