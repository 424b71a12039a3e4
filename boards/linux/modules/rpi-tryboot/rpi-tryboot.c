// SPDX-License-Identifier: GPL-2.0
/*
 * Sets the one-shot tryboot flag of the Raspberry Pi's firmware. Debian's kernel ignores the argument of
 * reboot("0 tryboot") and has no /dev/vcio. Write 1 or 0 to /sys/module/rpi_tryboot/parameters/armed.
 */
#include <linux/module.h>
#include <linux/of.h>
#include <soc/bcm2835/raspberrypi-firmware.h>

#define TAG_SET_REBOOT_FLAGS 0x00038064
#define FLAG_TRYBOOT 1

static int set_armed(const char *text, const struct kernel_param *param)
{
	struct device_node *node;
	struct rpi_firmware *firmware;
	__le32 flags;
	bool armed;
	int error = kstrtobool(text, &armed);

	if (error)
		return error;
	node = of_find_compatible_node(NULL, NULL, "raspberrypi,bcm2835-firmware");
	if (!node)
		return -ENODEV;
	firmware = rpi_firmware_get(node);
	of_node_put(node);
	if (!firmware)
		return -ENODEV;
	flags = cpu_to_le32(armed ? FLAG_TRYBOOT : 0);
	error = rpi_firmware_property(firmware, TAG_SET_REBOOT_FLAGS, &flags, sizeof(flags));
	rpi_firmware_put(firmware);
	return error;
}

static const struct kernel_param_ops armed_ops = { .set = set_armed };
module_param_cb(armed, &armed_ops, NULL, 0200);

MODULE_DESCRIPTION("Sets the tryboot flag of the Raspberry Pi firmware");
MODULE_LICENSE("GPL");
