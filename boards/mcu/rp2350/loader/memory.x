/* The boot loader has the first sector, and uses only the memory of the firmware's stack. */
MEMORY {
  FLASH : ORIGIN = 0x10000000, LENGTH = 128K
  RAM : ORIGIN = 0x20000000, LENGTH = 24K
}

/* The boot ROM searches the first 4 KiB for the image definition, which embassy-rp provides. */
SECTIONS { .start_block : ALIGN(4) { KEEP(*(.start_block)); . = ALIGN(8); } > FLASH } INSERT AFTER .vector_table;
_stext = ADDR(.start_block) + SIZEOF(.start_block);
