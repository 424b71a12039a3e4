/* The last 32 bytes of the firmware sectors hold the public key. The stack is first in RAM, so an overflow cannot corrupt data. */
MEMORY {
  FLASH : ORIGIN = 0, LENGTH = 512K - 32
  STACK : ORIGIN = 0x20000000, LENGTH = 20K
  RAM : ORIGIN = 0x20000000 + 20K, LENGTH = 256K - 20K
}
_stack_end = ORIGIN(STACK);
_stack_start = ORIGIN(STACK) + LENGTH(STACK);
