/* The firmware follows the boot loader's sector and the header of an update. These are the Secure addresses of the memories.
   The stack is first in RAM, so an overflow cannot corrupt data. */
MEMORY {
  FLASH : ORIGIN = 0x10000000 + 129K, LENGTH = 767K
  STACK : ORIGIN = 0x38000000, LENGTH = 24K
  RAM : ORIGIN = 0x38000000 + 24K, LENGTH = 512K - 24K
}
_stack_end = ORIGIN(STACK);
_stack_start = ORIGIN(STACK) + LENGTH(STACK);
