// SPDX-License-Identifier: GPL-2.0
/*
 * Eight GPIO outputs, for tests on a machine without pins. Each change logs a kernel message such as "pins: 0x03",
 * which tests read from the console with loglevel=7.
 */
#include <linux/gpio/driver.h>
#include <linux/module.h>

static unsigned long levels;

static int get(struct gpio_chip *chip, unsigned int line)
{
	return test_bit(line, &levels);
}

static void set(struct gpio_chip *chip, unsigned int line, int level)
{
	assign_bit(line, &levels, level);
	pr_info("pins: 0x%02lx\n", READ_ONCE(levels));
}

static struct gpio_chip pins = {
	.owner = THIS_MODULE,
	.label = "husk sim",
	.base = -1,
	.ngpio = 8,
	.get = get,
	.set = set,
};

static int __init begin(void)
{
	return gpiochip_add_data(&pins, NULL);
}

module_init(begin);

MODULE_DESCRIPTION("Outputs that are seen on the console, for tests");
MODULE_LICENSE("GPL");
