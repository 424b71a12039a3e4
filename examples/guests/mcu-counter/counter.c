/* A microcontroller guest for two containers: `watch` sends each button press to the container `counter`, whose `_start` counts them. */

#include <husk-devices.h>
#include <husk-mcu.h>
#include <husk.h>

HUSK_COMMAND("watch") int watch(void) {
    int32_t button = husk_device_open(HUSK_GPIO_INPUT, "button", 6), before = 0;
    while (button >= 0 && !husk_is_stop(husk_signal_wait(100))) {
        int32_t now = husk_gpio_get(button);
        if (now > before) husk_send("counter", 7, "", 0);
        before = now;
    }
    return button < 0;
}

int _start(void) {
    char line[] = "000000 presses\n";
    while (husk_receive(NULL, 0, -1) == 0) {
        for (int digit = 5; digit >= 0 && ++line[digit] > '9'; digit--) line[digit] = '0';
        husk_write(line, sizeof line - 1);
    }
    return 0;
}
