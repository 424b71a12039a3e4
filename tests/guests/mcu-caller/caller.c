/*
 * Test guest for `husk:net`. Its arguments are `tcp|udp HOST PORT LENGTH`. Once per second it connects, sends that many
 * bytes to an echo server, compares the response, and logs any change of the outcome.
 */

#include <husk-mcu.h>
#include <husk-net.h>

static char sent[1024], received[1024];

static size_t length_of(const char *text) {
    size_t length = 0;
    while (text[length]) length++;
    return length;
}

static uint32_t number(const char *text) {
    uint32_t value = 0;
    while (*text) value = value * 10 + *text++ - '0';
    return value;
}

/* Returns 0 if all bytes have come back, 1 if others have, or the error. */
static int32_t echo(int32_t socket, size_t length) {
    for (size_t at = 0; at < length;) {
        int32_t count = husk_net_send(socket, sent + at, length - at);
        if (count < 0) return count;
        at += count;
    }

    for (size_t at = 0; at < length;) {
        int32_t count = husk_net_receive(socket, received + at, length - at, 2000);
        if (count <= 0) return count < 0 ? count : 1;
        at += count;
    }

    for (size_t at = 0; at < length; at++) {
        if (sent[at] != received[at]) return 1;
    }
    return 0;
}

int _start(void) {
    static char *argv[5], text[128];
    size_t count, bytes;
    husk_args_sizes(&count, &bytes);
    if (count != 5 || bytes > sizeof text) return 64;
    husk_args(argv, text);
    if (number(argv[4]) > sizeof sent) return 64;

    for (size_t at = 0; at < sizeof sent; at++) sent[at] = at * 7;

    for (int32_t last = 2;; husk_sleep_ms(1000)) {
        int32_t socket = husk_net_open(*argv[1] == 'u' ? HUSK_UDP : HUSK_TCP, argv[2], length_of(argv[2]), number(argv[3]));
        int32_t outcome = socket < 0 ? socket : echo(socket, number(argv[4]));
        if (socket >= 0) husk_net_close(socket);

        char error[] = "error -0\n";
        error[7] -= outcome;
        const char *line = outcome < 0 ? error : outcome ? "garbled\n" : "echoed\n";
        if (outcome != last) husk_write(line, length_of(line));
        last = outcome;
    }
}
