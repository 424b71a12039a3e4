// SPDX-License-Identifier: GPL-2.0
/*
 * Eight outputs, for tests on a machine that has no pins. Each change is a message of the kernel, "pins: 0x03", which shows on the
 * console with loglevel=7: so they are seen from outside.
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
