/* The boot loader has the first sector, and uses only the memory of the firmware's stack. */
MEMORY {
  FLASH : ORIGIN = 0x10000000, LENGTH = 128K
  RAM : ORIGIN = 0x38000000, LENGTH = 24K
}
