;; Each export uses a service of the board, and returns 0 or the number of the check that failed.
(module
  (import "wasi_snapshot_preview1" "clock_time_get" (func $time (param i32 i64 i32) (result i32)))
  (import "wasi_snapshot_preview1" "poll_oneoff" (func $poll (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "random_get" (func $random (param i32 i32) (result i32)))
  (memory (export "memory") 256 (pagesize 1))

  (func $now (param $clock i32) (result i64)
    (drop (call $time (local.get $clock) (i64.const 0) (i32.const 96)))
    (i64.load (i32.const 96)))
  (func $sleep (param $clock i32) (param $nanos i64) (param $flags i32)
    (i32.store (i32.const 16) (local.get $clock))
    (i64.store (i32.const 24) (local.get $nanos))
    (i32.store (i32.const 40) (local.get $flags))
    (drop (call $poll (i32.const 0) (i32.const 48) (i32.const 1) (i32.const 80))))

  ;; The time is after 2020, and a sleep until a time of day ends.
  (func (export "date") (result i32)
    (if (call $time (i32.const 0) (i64.const 0) (i32.const 96)) (then (return (i32.const 1))))
    (if (i64.lt_u (call $now (i32.const 0)) (i64.const 1577836800000000000)) (then (return (i32.const 2))))
    (call $sleep (i32.const 0) (i64.add (call $now (i32.const 0)) (i64.const 5000000)) (i32.const 1))
    (i32.const 0))

  ;; 100 sleeps of 0.9 ms do not end early.
  (func (export "naps") (result i32) (local $start i64) (local $count i32)
    (local.set $start (call $now (i32.const 1)))
    (loop
      (call $sleep (i32.const 1) (i64.const 900000) (i32.const 0))
      (br_if 0 (i32.lt_u (local.tee $count (i32.add (local.get $count) (i32.const 1))) (i32.const 100))))
    (i64.lt_u (i64.sub (call $now (i32.const 1)) (local.get $start)) (i64.const 89000000)))

  ;; The whole buffer is filled with parts that differ, and nothing beyond it.
  (func (export "random") (result i32)
    (if (call $random (i32.const 128) (i32.const 72)) (then (return (i32.const 1))))
    (if (i64.eq (i64.load (i32.const 128)) (i64.load (i32.const 160))) (then (return (i32.const 2))))
    (if (i64.eqz (i64.load (i32.const 192))) (then (return (i32.const 3))))
    (if (i32.load (i32.const 200)) (then (return (i32.const 4))))
    (call $random (i32.const 256) (i32.const 0)))
  (func (export "outside") (result i32) (call $random (i32.const 128) (i32.const -1)))

  (func $down (param i32) (result i32)
    (if (result i32) (local.get 0) (then (call $down (i32.sub (local.get 0) (i32.const 1)))) (else (i32.const 0))))
  (func (export "deep") (result i32) (call $down (i32.const 150)))

  (func $parse (param i32) (result i32) (i32.load (local.get 0)))
  (func $measure (export "bug") (result i32) (call $parse (i32.const 4000))))
