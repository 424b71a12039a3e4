// START.EFI: starts the slot that EFI Boot Guard has selected, or the other slot if that one is damaged.
//
// Its argument is the letter of the slot. It writes nothing to the disk, so neither a power cut nor a temporary read
// error affects the next boot. The firmware verifies the signature of the program that it starts.

#include "efi.h"

#define KERNEL "husk.efi"
#define MODULES "modules/"

// The vendor of the variable `HuskSlot`, which has the letters of the started and of the selected slot.
static const struct guid HUSK = {0x6875736b, 0x0000, 0x4000, {0x80, 0, 0x73, 0x6c, 0x6f, 0x74, 0, 0}};

// Offsets of the partitions of slots A and B in MiB, as in the crate husk-slots. Other tools may change their numbers.
static const uint64_t SLOTS[] = {48, 304};
static const uint64_t STATES[] = {40, 44};

// Offset of `ustate` in BGENV.DAT, and of the slot's letter in EFILABEL.
enum { STATE_OFFSET = 1021, STATE_OK = 0, LETTER_OFFSET = 10 };
// Maximum length of a file's path, and of a device path in bytes.
enum { MAX_PATH = 255, MAX_DEVICE_PATH = 1024 };
// Maximum size of the headers of a program, which name its sections.
enum { MAX_HEADERS = 4096 };
enum { CRC_DIGITS = 8, RESET_DELAY_MICROSECONDS = 5000000 };

// The files whose checksums must match.
enum check { ALL_FILES, ONLY_KERNEL, NO_FILE };

struct volume {
	// NULL if the partition has no file system.
	struct file *root;
	const char *path;
};

struct content {
	// NULL if the file is missing or unreadable. Otherwise, a zero byte follows the content.
	char *bytes;
	size_t size;
};

static struct system_table *firmware;
static struct boot_services *boot;
static handle own_image;
static const char *own_path;
static int selected;

static void print(const char *text)
{
	for (; *text && firmware->output; text++)
		firmware->output->output_string(firmware->output, (char16[]){(uint8_t)*text, 0});
}

static void report(int slot, const char *subject, const char *problem)
{
	print(slot ? "husk: slot B: " : "husk: slot A: ");
	print(subject);
	print(problem);
	print("\r\n");
}

static bool is_equal(const char *left, const char *right, size_t size)
{
	for (size_t index = 0; index < size; index++)
		if (left[index] != right[index])
			return false;
	return true;
}

// Returns the number of bytes of a device path before its partition, or else before its end.
static size_t disk_length(const char *path)
{
	for (size_t length = 0;;) {
		const struct node *node = (const void *)(path + length);
		if (node->type == END || node->length == 0 || (node->type == MEDIA && node->subtype == HARD_DRIVE))
			return length;
		length += node->length;
	}
}

// Opens the partition at an offset in MiB, on the disk that holds this program.
static struct volume open_volume(uint64_t offset)
{
	struct volume volume = {NULL, NULL};
	size_t length = disk_length(own_path);
	size_t count;
	handle *handles;
	if (boot->locate_handle_buffer(BY_PROTOCOL, &FILE_SYSTEM, NULL, &count, &handles))
		return volume;

	for (size_t index = 0; index < count && !volume.root; index++) {
		if (boot->handle_protocol(handles[index], &DEVICE_PATH, &volume.path))
			continue;
		if (disk_length(volume.path) != length || !is_equal(volume.path, own_path, length))
			continue;

		const struct partition *partition = (const void *)(volume.path + length);
		uint64_t sector = partition->node.type == MEDIA ? partition->first_sector : 0;
		if (sector * 512 != offset << 20 && sector * 4096 != offset << 20)
			continue;

		struct file_system *files;
		if (boot->handle_protocol(handles[index], &FILE_SYSTEM, &files) || files->open_volume(files, &volume.root))
			volume.root = NULL;
	}
	boot->free_pool(handles);
	return volume;
}

static void release(struct content *content)
{
	if (content->bytes)
		boot->free_pool(content->bytes);
	content->bytes = NULL;
}

static struct content read_file(struct volume volume, const char *path)
{
	char16 name[MAX_PATH + 1];
	size_t length = 0;
	for (; path[length] && length < MAX_PATH; length++)
		name[length] = path[length] == '/' ? '\\' : path[length];
	name[length] = 0;

	struct content content = {NULL, 0};
	struct file *file;
	if (!volume.root || volume.root->open(volume.root, &file, name, MODE_READ, 0))
		return content;

	// The highest position stands for the end of the file.
	uint64_t size;
	bool has_size = !file->set_position(file, UINT64_MAX) && !file->get_position(file, &size);
	if (has_size && !file->set_position(file, 0) && !boot->allocate_pool(LOADER_DATA, size + 1, &content.bytes)) {
		content.size = size;
		content.bytes[size] = 0;
		if (size && (file->read(file, &content.size, content.bytes) || content.size != size))
			release(&content);
	}
	file->close(file);
	return content;
}

static bool has_checksum(struct content content, const char *digits)
{
	uint32_t crc = 0;
	if (!content.bytes || (content.size && boot->calculate_crc32(content.bytes, content.size, &crc)))
		return false;

	for (int index = CRC_DIGITS - 1; index >= 0; index--, crc >>= 4)
		if (digits[index] != "0123456789abcdef"[crc & 15])
			return false;
	return true;
}

// U-Boot searches the directories again for each access to a file, so a thousand modules would delay the boot.
static bool is_left_to_init(const char *path)
{
	static const char16 U_BOOT[] = u"Das U-Boot";
	return firmware->vendor && is_equal((const char *)firmware->vendor, (const char *)U_BOOT, sizeof U_BOOT) &&
	       is_equal(path, MODULES, sizeof MODULES - 1);
}

// Compares files with the lines `PATH=CRC` of checksum.txt. The systems of release 3 have no such list.
static bool is_intact(int slot, struct volume volume, struct content kernel, enum check check)
{
	struct content list = read_file(volume, "checksum.txt");
	bool matches = true;

	for (size_t start = 0, end = 0; list.bytes && end < list.size && matches; end++) {
		if (list.bytes[end] != '\n' || end - start <= CRC_DIGITS)
			continue;

		const char *path = list.bytes + start;
		char *digits = list.bytes + end - CRC_DIGITS;
		digits[-1] = 0;
		start = end + 1;

		if (is_equal(path, KERNEL, sizeof KERNEL)) {
			matches = has_checksum(kernel, digits);
		} else if (check == ALL_FILES && !is_left_to_init(path)) {
			struct content file = read_file(volume, path);
			matches = has_checksum(file, digits);
			release(&file);
		}
		if (!matches)
			report(slot, path, " is damaged");
	}
	release(&list);
	return matches;
}

// Returns the loaded program of a slot, or NULL.
static handle load(int slot, struct volume volume, struct content kernel)
{
	static const struct __attribute__((packed)) {
		struct node file;
		char16 name[sizeof KERNEL + 1];
		struct node end;
	} tail = {{MEDIA, FILE_PATH, sizeof tail.file + sizeof tail.name}, u"\\" KERNEL, {END, END_ENTIRE, sizeof tail.end}};

	char path[MAX_DEVICE_PATH + sizeof tail];
	size_t length = disk_length(volume.path);
	length += ((const struct node *)(volume.path + length))->length;
	if (length > MAX_DEVICE_PATH)
		return NULL;
	boot->copy_mem(path, volume.path, length);
	boot->copy_mem(path + length, &tail, sizeof tail);

	handle image;
	status result = boot->load_image(false, own_image, path, kernel.bytes, kernel.size, &image);
	if (result == ACCESS_DENIED || result == SECURITY_VIOLATION)
		report(slot, KERNEL, ": Access Denied by Secure Boot");
	else if (result)
		report(slot, KERNEL, " cannot be loaded");
	return result ? NULL : image;
}

static bool has_device_trees(struct content kernel)
{
	static const char SECTION[] = ".dtb-1";
	for (size_t offset = 0; offset < MAX_HEADERS && offset + sizeof SECTION <= kernel.size; offset++)
		if (is_equal(kernel.bytes + offset, SECTION, sizeof SECTION))
			return true;
	return false;
}

// A kernel's stub with device trees exits unless the firmware has one to compare them with. With this tree, which has
// no devices, the stub continues and Linux uses ACPI.
static void provide_device_tree(int slot)
{
	static const _Alignas(8) char TREE[] =
		"\xd0\x0d\xfe\xed" "\0\0\0\x68"                  // The magic number and the size.
		"\0\0\0\x38" "\0\0\0\x5c" "\0\0\0\x28"           // Offsets of the nodes, the names and the reserved memory.
		"\0\0\0\x11" "\0\0\0\x10" "\0\0\0\0"             // Version 17, compatible with 16; the boot CPU.
		"\0\0\0\x0b" "\0\0\0\x24"                        // Sizes of the names and the nodes.
		"\0\0\0\0\0\0\0\0" "\0\0\0\0\0\0\0\0"            // No reserved memory.
		"\0\0\0\1" "\0\0\0\0"                            // The root.
		"\0\0\0\3" "\0\0\0\5" "\0\0\0\0" "acpi\0\0\0\0"  // Its only property.
		"\0\0\0\2" "\0\0\0\x09"                          // The ends of the root and of the nodes.
		"compatible\0";
	_Static_assert(sizeof TREE == 0x68, "the header has another size");

	for (size_t index = 0; index < firmware->table_count; index++)
		if (is_equal((const char *)&firmware->tables[index].guid, (const char *)&DEVICE_TREE, sizeof DEVICE_TREE))
			return;

	report(slot, "deviceTrees", " is ignored, because the firmware provides only ACPI; select Device Tree in its setup");
	boot->install_configuration_table(&DEVICE_TREE, TREE);
}

// Returns only if the slot does not start.
static void start(int slot, enum check check)
{
	struct volume volume = open_volume(SLOTS[slot]);
	struct content kernel = read_file(volume, KERNEL);
	handle image = NULL;
	if (!kernel.bytes)
		report(slot, KERNEL, " is missing or unreadable");
	else if (check == NO_FILE || is_intact(slot, volume, kernel, check))
		image = load(slot, volume, kernel);

	if (image && has_device_trees(kernel))
		provide_device_tree(slot);
	release(&kernel);
	if (!image)
		return;

	// EFI Boot Guard's own line names only this program. On a card without it, that line names the slot in this form.
	print(slot ? "Starting C:HUSK-B:" KERNEL "\r\n" : "Starting C:HUSK-A:" KERNEL "\r\n");

	const char letters[] = {'A' + slot, 'A' + selected};
	firmware->runtime->set_variable(u"HuskSlot", &HUSK, BOOT_AND_RUNTIME_ACCESS, sizeof letters, letters);
	boot->start_image(image, NULL, NULL);
}

static bool has_byte(uint64_t partition, const char *path, size_t offset, char value)
{
	struct content file = read_file(open_volume(partition), path);
	bool matches = file.bytes && offset < file.size && file.bytes[offset] == value;
	release(&file);
	return matches;
}

// Returns whether the system in a slot has been committed. A staged update does not have the slot's label yet.
static bool was_committed(int slot)
{
	return has_byte(STATES[slot], "BGENV.DAT", STATE_OFFSET, STATE_OK) &&
	       has_byte(SLOTS[slot], "EFILABEL", LETTER_OFFSET, 'A' + slot);
}

status efi_main(handle image, struct system_table *table)
{
	firmware = table;
	boot = table->boot;
	own_image = image;

	struct loaded_image *own;
	status result = boot->handle_protocol(image, &LOADED_IMAGE, &own);
	if (result || (result = boot->handle_protocol(own->device, &DEVICE_PATH, &own_path)))
		return result;
	selected = own->options_size >= sizeof(char16) && own->options[0] == 'B';

	// A system that lacks one driver is more likely to work than an update that has never passed a trial.
	if (was_committed(!selected)) {
		start(selected, ALL_FILES);
		start(!selected, ALL_FILES);
	}
	start(selected, ONLY_KERNEL);
	start(!selected, ONLY_KERNEL);
	start(selected, NO_FILE);

	// Some firmware would wait in its menu if this program returned.
	print("husk: no slot can be started; resetting. If this repeats, write a new image to the disk\r\n");
	boot->stall(RESET_DELAY_MICROSECONDS);
	firmware->runtime->reset_system(RESET_COLD, 0, 0, NULL);
	return 0;
}
