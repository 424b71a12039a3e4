/* The last 32 bytes of the firmware's sectors are the key. The stack comes first, so that it can't grow into anything. */
MEMORY {
  FLASH : ORIGIN = 0x08000000, LENGTH = 512K - 32
  STACK : ORIGIN = 0x20000000, LENGTH = 12K
  RAM : ORIGIN = 0x20000000 + 12K, LENGTH = 128K - 12K
}
_stack_end = ORIGIN(STACK);
_stack_start = ORIGIN(STACK) + LENGTH(STACK);
