/* A guest in C that prints a greeting, works in steps, and exits cleanly on a stop signal. */

#include <stdio.h>
#include <stdlib.h>

#include "../../../guest-sdk/include/husk.h"

int main(int argc, char **argv) {
    /* Milliseconds between steps, and the number of steps. With 0 steps it runs until it is stopped. */
    long period = argc > 1 ? atol(argv[1]) : 1000;
    long steps = argc > 2 ? atol(argv[2]) : 0;
    const char *name = getenv("NAME");

    /* Use line buffering, so that output reaches the log immediately. */
    setvbuf(stdout, NULL, _IOLBF, 0);
    printf("hello from C, %s\n", name ? name : "world");
    husk_ready(1);

    for (long step = 1; steps == 0 || step <= steps; step++) {
        int32_t signal = husk_signal_wait(period);
        if (husk_is_stop(signal)) {
            printf("signal %d: good bye after %ld steps\n", (int)signal, step - 1);
            return 0;
        }
        printf("step %ld\n", step);
    }
    return 0;
}
