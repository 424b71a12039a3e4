;; Switches the pin `lamp` on, and sleeps until the container is stopped.
(module
  (import "husk:devices" "open" (func $open (param i32 i32 i32) (result i32)))
  (import "husk:devices" "gpio_set" (func $set (param i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "poll_oneoff" (func $poll (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 1)
  (data (i32.const 128) "lamp")

  (func (export "_start")
    (drop (call $set (call $open (i32.const 0) (i32.const 128) (i32.const 4)) (i32.const 1)))

    ;; The subscription at address 0 is a timeout of one hour.
    (i64.store (i32.const 24) (i64.const 3_600_000_000_000))
    (loop
      (drop (call $poll (i32.const 0) (i32.const 64) (i32.const 1) (i32.const 96)))
      (br 0))))
