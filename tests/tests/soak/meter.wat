;; Opens the serial port `bus`, writes to it and closes it, every ten seconds. It ignores errors, so it never restarts.
(module
  (import "husk:devices" "open" (func $open (param i32 i32 i32) (result i32)))
  (import "husk:devices" "close" (func $close (param i32) (result i32)))
  (import "husk:devices" "serial_write" (func $write (param i32 i32 i32) (result i32)))
  (import "husk:lifecycle" "signal_wait" (func $wait (param i64) (result i32)))
  (memory (export "memory") 1)
  (data (i32.const 0) "bus")
  (func (export "_start") (local $port i32)
    (loop $poll
      (local.set $port (call $open (i32.const 6) (i32.const 0) (i32.const 3)))
      (drop (call $write (local.get $port) (i32.const 0) (i32.const 3)))
      (drop (call $close (local.get $port)))
      (br_if $poll (i32.eqz (call $wait (i64.const 10000)))))))
