/* The programs, in the order in which they run. */

#define FOR_EACH_PROGRAM(do) do(crc) do(fir) do(iir) do(queens) do(sort) do(chacha) do(matrix) do(tokens) do(lzss) do(energy)
