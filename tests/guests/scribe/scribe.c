// Test guest for power failures. Writes a journal, and exits with 1 if the journal is inconsistent after a restart.
//
//   scribe boot            records the current boot; runs as an init container
//   scribe count           verifies the journal, then appends consecutive numbers and prints each after syncing it
//   scribe show S FILE...  waits for S seconds and prints files
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { ID = 36 };

static void must(int is_so, const char *what) {
    if (!is_so) {
        printf("wrong: %s\n", what);
        exit(1);
    }
}

static int book(const char *path) {
    int file = open(path, O_RDWR | O_CREAT | O_APPEND, 0644);
    must(file >= 0, path);
    return file;
}

static void note(int file, const void *bytes, ssize_t length) {
    must(write(file, bytes, length) == length && fsync(file) == 0, "it is written");
}

static void count(const char *boot) {
    char noted[ID];
    int times = 0;
    for (int boots = book("/books/boots"); read(boots, noted, ID) == ID;) times += memcmp(noted, boot, ID) == 0;
    must(times == 1, "init has run once since the boot");
    FILE *before = fopen("/books/numbers", "r");
    unsigned last = 0, number;
    while (before && fread(&number, sizeof number, 1, before) && number) must(number == ++last, "no number is missing");
    // For the last, unsynced entry, ext4 may have persisted the file size but not the data.
    must(!before || !fread(&number, sizeof number, 1, before), "only the last one is blank");
    must(ftruncate(book("/books/numbers"), last * sizeof last) == 0, "it is taken out");
    printf("%u\n", last);
    for (int numbers = book("/books/numbers");; usleep(50000)) {
        last++;
        note(numbers, &last, sizeof last);
        printf("%u\n", last);
    }
}

int main(int argc, char **argv) {
    char text[4096] = {0};
    setvbuf(stdout, NULL, _IOLBF, 0);
    if (argc >= 4) {
        sleep(atoi(argv[2]));
        // Printing makes the agent allocate memory, so all files are read first.
        for (int index = 3; index < argc; index++) {
            size_t used = strlen(text);
            must(read(open(argv[index], O_RDONLY), text + used, sizeof text - 1 - used) > 0, argv[index]);
        }
        return puts(text) < 0;
    }
    must(argc == 2 && read(open("/proc/sys/kernel/random/boot_id", O_RDONLY), text, ID) == ID, "the boot has a name");
    if (strcmp(argv[1], "boot") == 0) note(book("/books/boots"), text, ID);
    else count(text);
}
