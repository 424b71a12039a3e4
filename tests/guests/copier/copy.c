/* Copies a line from the first argument to the second, by way of a rename. It uses neither chdir nor getcwd, so the C
 * library has no working directory. */

#include <stdio.h>

int main(int argc, char **argv) {
    char line[256];
    if (argc != 3) return 64;
    FILE *from = fopen(argv[1], "r"), *to = fopen("partial", "w");
    if (!from || !to || !fgets(line, sizeof line, from)) return 1;
    if (fputs(line, to) < 0 || fclose(to) || rename("partial", argv[2])) return 2;
    return 0;
}
