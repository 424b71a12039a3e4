// The parts of the UEFI specification that start.c uses. Arrays stand for the members that it does not use.

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

typedef void *handle;
typedef uint16_t char16;
// Zero is success.
typedef size_t status;

static const status ACCESS_DENIED = 1ull << 63 | 15;
static const status SECURITY_VIOLATION = 1ull << 63 | 26;

struct guid {
	uint32_t a;
	uint16_t b, c;
	uint8_t d[8];
};

static const struct guid LOADED_IMAGE = {0x5b1b31a1, 0x9562, 0x11d2, {0x8e, 0x3f, 0, 0xa0, 0xc9, 0x69, 0x72, 0x3b}};
static const struct guid DEVICE_PATH = {0x09576e91, 0x6d3f, 0x11d2, {0x8e, 0x39, 0, 0xa0, 0xc9, 0x69, 0x72, 0x3b}};
static const struct guid FILE_SYSTEM = {0x964e5b22, 0x6459, 0x11d2, {0x8e, 0x39, 0, 0xa0, 0xc9, 0x69, 0x72, 0x3b}};
static const struct guid DEVICE_TREE = {0xb1b621d5, 0xf19c, 0x41a5, {0x83, 0x0b, 0xd9, 0x15, 0x2c, 0x69, 0xaa, 0xe0}};

enum { BY_PROTOCOL = 2, LOADER_DATA = 2, MODE_READ = 1, RESET_COLD = 0, BOOT_AND_RUNTIME_ACCESS = 6 };
// Types and subtypes of the nodes of a device path.
enum { MEDIA = 4, HARD_DRIVE = 1, FILE_PATH = 4, END = 0x7f, END_ENTIRE = 0xff };

struct __attribute__((packed)) node {
	uint8_t type, subtype;
	uint16_t length;
};

struct __attribute__((packed)) partition {
	struct node node;
	uint32_t number;
	uint64_t first_sector;
};

struct file {
	uint64_t revision;
	status (*open)(struct file *, struct file **, const char16 *name, uint64_t mode, uint64_t attributes);
	status (*close)(struct file *);
	void *unused_1[1];
	status (*read)(struct file *, size_t *size, void *buffer);
	void *unused_2[1];
	status (*get_position)(struct file *, uint64_t *);
	status (*set_position)(struct file *, uint64_t);
};

struct file_system {
	uint64_t revision;
	status (*open_volume)(struct file_system *, struct file **);
};

struct loaded_image {
	void *unused_1[3];
	handle device;
	void *unused_2[2];
	uint32_t options_size;
	const char16 *options;
};

struct text_output {
	void *unused[1];
	status (*output_string)(struct text_output *, const char16 *);
};

struct boot_services {
	void *unused_1[8];
	status (*allocate_pool)(int type, size_t size, void *result);
	status (*free_pool)(void *);
	void *unused_2[9];
	status (*handle_protocol)(handle, const struct guid *, void *result);
	void *unused_3[4];
	status (*install_configuration_table)(const struct guid *, const void *);
	status (*load_image)(bool policy, handle parent, const void *path, void *bytes, size_t size, handle *);
	status (*start_image)(handle, size_t *, char16 **);
	void *unused_4[4];
	status (*stall)(size_t microseconds);
	void *unused_5[7];
	status (*locate_handle_buffer)(int type, const struct guid *, void *key, size_t *count, handle **);
	void *unused_6[3];
	status (*calculate_crc32)(const void *, size_t, uint32_t *);
	void (*copy_mem)(void *to, const void *from, size_t);
};

struct runtime_services {
	void *unused_1[11];
	status (*set_variable)(const char16 *name, const struct guid *, uint32_t attributes, size_t, const void *);
	void *unused_2[1];
	void (*reset_system)(int type, status, size_t, void *);
};

struct configuration_table {
	struct guid guid;
	void *content;
};

struct system_table {
	void *unused_1[3];
	const char16 *vendor;
	void *unused_2[4];
	struct text_output *output;
	void *unused_3[2];
	struct runtime_services *runtime;
	struct boot_services *boot;
	size_t table_count;
	struct configuration_table *tables;
};
