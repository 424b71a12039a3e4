// Capacities of QEMU's MPS2 AN500, a Cortex-M7. It uses 3.1 MB of its memory as flash and 1 MB as SRAM.
//
// This file is a single expression, not a module. `runtime/mcu-wire/src/board.rs` defines `Board` and includes this
// file as a constant, so that the firmware and the host tools use the same limits.
Board {
    // Node name, also used in `--target mcu:NAME`.
    name: "mps2-an500",
    // Value of the `kubernetes.io/arch` label.
    architecture: "arm",
    // Number of flash sectors for the firmware and its trusted key.
    firmware_sectors: 6,
    // Number of flash sectors for each of the two (A/B) slots that hold a bundle of pods and modules.
    slot_sectors: 4,
    // Maximum number of pods.
    pods: 8,
    // Maximum number of containers across all pods, including init containers.
    containers: 16,
    // Maximum number of probes across all containers.
    probes: 24,
    // Maximum total size in bytes of the encoded pod specs (names, images, probes and restart rules).
    specs: 1536,
    // Maximum size in bytes of one pod's saved state.
    record: 48 << 10,
    // Maximum number of event series per pod.
    events: 32,
    // Size in bytes of the ring buffer for node events.
    event_ring: 1024,
    // Size in bytes of each container's log ring buffer.
    log_ring: 2048,
    // Size in bytes of a container's mailbox, which queues messages from the containers of its pod.
    mailbox: 512,
    // Size in bytes of the agent's own heap.
    heap: 168 << 10,
    // Size in bytes of the memory pool for WebAssembly modules and their instances.
    pool: 704 << 10,
    // Size in bytes of each instance's WebAssembly call stack.
    wasm_stack: 4096,
    // Size in bytes of the native stack on which each instance's interpreter runs.
    fiber_stack: 3072,
    // Peripherals that containers can claim, by resource name.
    devices: &["gpio.husk.dev/led", "gpio.husk.dev/button", "i2c.husk.dev/bus0"],
}
