/* The format of a result: a checksum, a space, a cost and a line break. */

#include <stdint.h>

/* Writes a number and a separator in front of `end`, and returns the position of the first digit. */
static char *prepend(char *end, uint32_t number, char separator) {
    *--end = separator;
    do *--end = '0' + number % 10;
    while (number /= 10);
    return end;
}

/* Writes a line of up to 22 bytes in front of `end`, and returns its start. */
static char *prepend_result(char *end, uint32_t checksum, uint32_t cost) {
    return prepend(prepend(end, cost, '\n'), checksum, ' ');
}
