/* The last 32 bytes of the firmware sectors hold the public key. The stack is first in RAM, so an overflow cannot corrupt data. */
MEMORY {
  FLASH : ORIGIN = 0x08000000, LENGTH = 512K - 32
  STACK : ORIGIN = 0x20000000, LENGTH = 12K
  RAM : ORIGIN = 0x20000000 + 12K, LENGTH = 128K - 12K
}
_stack_end = ORIGIN(STACK);
_stack_start = ORIGIN(STACK) + LENGTH(STACK);
