/* The last 32 bytes of the firmware's sectors are the key. The stack comes first, so that it can't grow into anything. */
MEMORY {
  FLASH : ORIGIN = 0, LENGTH = 768K - 32
  STACK : ORIGIN = 0x20000000, LENGTH = 24K
  RAM : ORIGIN = 0x20000000 + 24K, LENGTH = 1024K - 24K
}
_stack_end = ORIGIN(STACK);
_stack_start = ORIGIN(STACK) + LENGTH(STACK);
