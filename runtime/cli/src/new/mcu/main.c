/* Reads an LM75 once per second, and logs each reading. The manifests describe the settings. */

#include "husk-devices.h"
#include "husk-mcu.h"
#include "husk.h"

#define PERIOD_MS 1000
#define LM75_ADDRESS 0x48
/* The temperature that is reported without I2C_BUS, in tenths of a degree. */
#define SIMULATED_TENTHS 215

static void print_number(uint32_t number) {
    char digits[10];
    size_t start = sizeof digits;
    do digits[--start] = '0' + number % 10;
    while (number /= 10);

    husk_write(digits + start, sizeof digits - start);
}

/* Exits if a call of husk-devices.h has failed. The node then restarts the container. */
static int32_t check(int32_t result, const char *message) {
    if (result >= 0) return result;

    husk_print(message);
    husk_print(": husk_device_error -");
    print_number(-result);
    husk_print("\n");
    husk_exit(1);
}

/* Returns the value of an environment variable, or NULL. */
static const char *variable(const char *name) {
    static char *entries[32];
    static char text[1024];

    size_t count, bytes;
    husk_environ_sizes(&count, &bytes);
    if (count > sizeof entries / sizeof *entries || bytes > sizeof text) {
        husk_print("the environment is too large: enlarge the buffers in variable()\n");
        husk_exit(1);
    }
    husk_environ(entries, text);

    for (size_t index = 0; index < count; index++) {
        size_t at = 0;
        while (name[at] && name[at] == entries[index][at]) at++;
        if (!name[at] && entries[index][at] == '=') return entries[index] + at + 1;
    }
    return NULL;
}

static uint32_t parse_count(const char *text) {
    uint32_t count = 0;
    do {
        if (*text < '0' || *text > '9') {
            husk_print("COUNT must be a number\n");
            husk_exit(1);
        }
        count = count * 10 + (*text - '0');
    } while (*++text);
    return count;
}

static int32_t open_bus(const char *name) {
    size_t length = 0;
    while (name[length]) length++;
    return check(husk_device_open(HUSK_I2C, name, length), "cannot open I2C_BUS, which resources.limits must claim");
}

/* Returns the temperature in tenths of a degree Celsius. */
static int32_t read_tenths(int32_t bus) {
    uint8_t temperature_register = 0;
    uint8_t value[2];
    const struct husk_step steps[] = {{HUSK_STEP_WRITE, &temperature_register, 1}, {HUSK_STEP_READ, value, 2}};

    check(husk_i2c_transaction(bus, LM75_ADDRESS, steps, 2), "cannot read the sensor");
    return (int16_t)(value[0] << 8 | value[1]) * 10 / 256;
}

static void print_reading(uint32_t seq, int32_t tenths) {
    uint32_t magnitude = tenths < 0 ? -tenths : tenths;

    husk_print("reading ");
    print_number(seq);
    husk_print(tenths < 0 ? ": -" : ": ");
    print_number(magnitude / 10);
    husk_print(".");
    print_number(magnitude % 10);
    husk_print(" C\n");
}

int _start(void) {
    const char *count_text = variable("COUNT");
    uint32_t count = count_text ? parse_count(count_text) : UINT32_MAX;

    const char *bus_name = variable("I2C_BUS");
    int32_t bus = bus_name ? open_bus(bus_name) : -1;
    if (!bus_name) husk_print("I2C_BUS is not set, so the readings are simulated\n");

    for (uint32_t done = 0; done < count; done++) {
        print_reading(done + 1, bus_name ? read_tenths(bus) : SIMULATED_TENTHS);
        husk_ready(1);
        if (husk_is_stop(husk_signal_wait(PERIOD_MS))) break;
    }
    return 0;
}
