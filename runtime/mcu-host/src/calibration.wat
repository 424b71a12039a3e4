;; CPU calibration workload: an endless loop of loads, stores, arithmetic, branches and calls.
(module
  (memory 64 (pagesize 1))
  (func $mix (local $at i32)
    (loop
      (i32.store (local.get $at) (i32.add (i32.mul (i32.load (local.get $at)) (i32.const 31)) (local.get $at)))
      (br_if 0 (i32.lt_u (local.tee $at (i32.add (local.get $at) (i32.const 4))) (i32.const 32)))))
  (func (export "_start") (loop (call $mix) (br 0))))
