/* Test guest for microcontrollers. Executes its arguments in order; each is `command` or `command=value`. */

#include <husk-devices.h>
#include <husk-mcu.h>
#include <husk.h>

static size_t length_of(const char *text) {
    size_t length = 0;
    while (text[length]) length++;
    return length;
}

/* Writes `word number`. */
static void tell(const char *word, int32_t number) {
    char line[40], *at = line + sizeof line;
    *--at = '\n';
    for (uint32_t rest = number < 0 ? -number : number, first = 1; rest || first; rest /= 10, first = 0) *--at = '0' + rest % 10;
    if (number < 0) *--at = '-';
    *--at = ' ';
    for (size_t left = length_of(word); left > 0; left--) *--at = word[left - 1];
    husk_write(at, line + sizeof line - at);
}

static const char *word, *value;

__attribute__((noinline)) static int is(const char *verb) {
    for (value = word; *verb && *verb == *value; verb++) value++;
    return !*verb && (!*value || *value++ == '=');
}

__attribute__((noinline)) static int32_t number(void) {
    int32_t number = 0;
    for (const char *digit = value; *digit; digit++) number = number * 10 + *digit - '0';
    return number;
}

static int32_t device(enum husk_device_kind kind) { return husk_device_open(kind, value, length_of(value)); }

HUSK_COMMAND("well") int well(void) { return 0; }
HUSK_COMMAND("ill") int ill(void) { return 1; }

static void act(void) {
    static volatile uint32_t rounds;
    char message[HUSK_MAX_MESSAGE + 1];
    if (is("say")) tell(value, husk_now_ms());
    else if (is("lines")) for (int32_t line = 1; line <= number(); line++) tell("line", line);
    else if (is("env")) husk_environ((char **)&value, message), tell(value, 0);
    else if (is("sleep")) husk_sleep_ms(number());
    else if (is("exit")) husk_exit(number());
    else if (is("ready")) husk_ready(number());
    else if (is("wait")) tell("signal", husk_signal_wait(-1));
    else if (is("spin")) for (;;) rounds++;
    /* Reports its progress, in arbitrary units of work. */
    else if (is("work")) for (int32_t done = 1;; tell("done", done++)) while (++rounds % 4096) {}
    else if (is("grow")) __builtin_wasm_memory_grow(0, number());
    else if (is("send")) tell("sent", husk_send(value, length_of(value), "hello", 5));
    else if (is("flood")) for (int32_t answer = 0; !answer;) tell("sent", answer = husk_send(value, length_of(value), message, 64));
    else if (is("long")) tell("sent", husk_send(value, length_of(value), message, sizeof message));
    else if (is("receive")) tell("got", husk_receive(message, sizeof message, *value ? number() : -1));
    else if (is("open")) tell("open", device(HUSK_GPIO_OUTPUT));
    else if (is("raise")) husk_gpio_set(device(HUSK_GPIO_OUTPUT), 1);
    else if (is("high")) while (husk_gpio_get(device(HUSK_GPIO_INPUT)) != 1) husk_sleep_ms(10);
    else if (is("low")) while (husk_gpio_get(device(HUSK_GPIO_INPUT)) != 0) husk_sleep_ms(10);
    else if (is("knock")) tell("bus", husk_i2c_transaction(device(HUSK_I2C), 0x10, &(struct husk_step){HUSK_STEP_READ, message, 1}, 1));
    else husk_exit(64);
}

int _start(void) {
    static char *argv[12], text[128];
    size_t count, bytes;
    husk_args_sizes(&count, &bytes);
    if (count > 12 || bytes > sizeof text) return 64;
    husk_args(argv, text);
    for (size_t at = 1; at < count; at++) word = argv[at], act();
    return 0;
}
