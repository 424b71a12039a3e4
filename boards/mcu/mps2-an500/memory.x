/* The last 160 bytes of the firmware sectors hold the identity and the key. The stack is first in RAM, so an overflow cannot corrupt data. */
MEMORY {
  FLASH : ORIGIN = 0, LENGTH = 768K - 160
  STACK : ORIGIN = 0x20000000, LENGTH = 24K
  RAM : ORIGIN = 0x20000000 + 24K, LENGTH = 1024K - 24K
}
_stack_end = ORIGIN(STACK);
_stack_start = ORIGIN(STACK) + LENGTH(STACK);
