/* The last 160 bytes of the firmware sectors hold the identity and the key. The stack is first in RAM, so an overflow cannot corrupt data. */
MEMORY {
  FLASH : ORIGIN = 0x80000000, LENGTH = 768K - 160
  STACK : ORIGIN = 0x80400000, LENGTH = 20K
  RAM : ORIGIN = 0x80400000 + 20K, LENGTH = 384K - 20K
}
_stack_end = ORIGIN(STACK);
_stack_start = ORIGIN(STACK) + LENGTH(STACK);
REGION_ALIAS("REGION_TEXT", FLASH);
REGION_ALIAS("REGION_RODATA", FLASH);
REGION_ALIAS("REGION_DATA", RAM);
REGION_ALIAS("REGION_BSS", RAM);
REGION_ALIAS("REGION_HEAP", RAM);
REGION_ALIAS("REGION_STACK", STACK);
