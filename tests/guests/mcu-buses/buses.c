/* Test guest for pins and buses. Each command logs the results of its calls as one line of numbers. */

#include <husk-devices.h>
#include <husk-mcu.h>

#define OPEN(kind, name) husk_device_open(kind, name, sizeof name - 1)

HUSK_WASI("random_get") int32_t random_bytes(void *at, size_t length);

static char line[96];
static size_t used;
static uint8_t buffer[1025];

static void digits(uint32_t value) {
    if (value > 9) digits(value / 10);
    line[used++] = '0' + value % 10;
}

static void put(int32_t value) {
    if (value < 0) line[used++] = '-';
    digits(value < 0 ? -value : value);
    line[used++] = ' ';
}

static void end_line(void) {
    line[used - 1] = '\n';
    husk_write(line, used);
    used = 0;
}

static void pins(void) {
    int32_t relay = OPEN(HUSK_GPIO_OUTPUT, "relay"), sense = OPEN(HUSK_GPIO_INPUT, "sense");
    put(husk_gpio_get(relay));
    put(husk_gpio_get(sense));

    husk_gpio_set(relay, 1);
    put(husk_gpio_get(relay));
    put(husk_gpio_get(sense));
    end_line();
}

static void i2c(void) {
    int32_t bus = OPEN(HUSK_I2C, "air");
    struct husk_step read = {HUSK_STEP_READ, buffer, 2};
    for (int32_t address = 0x48; address <= 0x4a; address++) put(husk_i2c_transaction(bus, address, &read, 1));
    end_line();
}

static void spi(void) {
    int32_t device = OPEN(HUSK_SPI, "air");
    uint8_t bytes[] = {1, 2, 3, 4};
    struct husk_step steps[] = {
        {HUSK_STEP_TRANSFER, bytes, 2},
        {HUSK_STEP_WRITE, bytes + 2, 1},
        {HUSK_STEP_DELAY, 0, 20000},
        {HUSK_STEP_READ, bytes + 3, 1},
    };
    put(husk_spi_transaction(device, steps, 4));
    for (size_t at = 0; at < sizeof bytes; at++) put(bytes[at]);
    end_line();

    struct husk_step invalid[] = {{HUSK_STEP_READ, buffer, sizeof buffer}, {HUSK_STEP_DELAY, 0, -1}, {4, buffer, 1}};
    for (size_t at = 0; at < 3; at++) put(husk_spi_transaction(device, invalid + at, 1));
    end_line();
}

static void adc(void) {
    struct husk_sample sample = {0};
    put(husk_adc_read(OPEN(HUSK_ADC, "light"), &sample));
    put(sample.raw);
    put(sample.scaled);
    end_line();
}

static void entropy(void) {
    uint64_t numbers[2] = {0};
    put(random_bytes(numbers, 8));
    put(random_bytes(numbers + 1, 8));
    put(numbers[0] != numbers[1]);
    end_line();
}

int _start(void) {
    pins();
    i2c();
    spi();
    adc();
    entropy();
    return 0;
}

/* Answers each byte N with N * 4 counting bytes. After a 0, it reads too slowly, until bytes are lost. */
HUSK_COMMAND("serial") int serial(void) {
    int32_t port = OPEN(HUSK_SERIAL, "meter");
    uint8_t request;
    put(husk_serial_read(port, &request, 1, 20));
    end_line();

    for (size_t at = 0; at < sizeof buffer; at++) buffer[at] = at;
    while (husk_serial_read(port, &request, 1, -1) == 1 && request) {
        put(husk_serial_write(port, buffer, request * 4));
        put(husk_serial_drain(port));
        end_line();
    }

    int32_t result;
    while ((result = husk_serial_read(port, buffer, 8, -1)) > 0) husk_sleep_ms(50);
    put(result);
    end_line();
    return 0;
}
