/* cortex-m-rt includes this file for the names of a chip's interrupts. Here they all use `DefaultHandler`. */
