/* CODE and DATA are defined on the command line. DATA is 0 if the code is in RAM too. */
ENTRY(_start)
SECTIONS {
    . = CODE;
    .text : { KEEP(*(.start)) *(.text* .rodata* .srodata*) }
    . = DATA ? DATA : ALIGN(4096);
    .data : { *(.data* .sdata*) }
    .bss : { *(.bss* .sbss*) }
    /DISCARD/ : { *(.ARM.exidx*) }
}
