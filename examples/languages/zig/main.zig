//! Increments the number in a file and prints it, for example to count the starts of a pod.
//!
//! Exits with 2 for wrong arguments and with 3 if the file does not contain a number.

const std = @import("std");

// With the full `Init`, the program reads the names of its directories. Husk then cannot tell that it passes every path
// to the first one.
pub fn main(init: std.process.Init.Minimal) !u8 {
    const io = std.Io.Threaded.global_single_threaded.io();
    const args = try init.args.toSlice(std.heap.page_allocator);
    if (args.len != 2) {
        std.debug.print("usage: count FILE\n", .{});
        return 2;
    }
    var buffer: [32]u8 = undefined;
    const text = std.Io.Dir.cwd().readFile(io, args[1], &buffer) catch |err| switch (err) {
        error.FileNotFound => "0",
        else => return err,
    };
    const count = std.fmt.parseInt(u32, std.mem.trim(u8, text, " \n"), 10) catch {
        std.debug.print("count: {s} does not contain a number\n", .{args[1]});
        return 3;
    };
    const line = try std.mem.print(&buffer, "{d}\n", .{count +| 1});
    try std.Io.Dir.cwd().writeFile(io, .{ .sub_path = args[1], .data = line });
    try std.Io.File.stdout().writeStreamingAll(io, line);
    return 0;
}
