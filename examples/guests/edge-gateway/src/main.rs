//! The gateway without TLS, which builds with Rust alone.

#![forbid(unsafe_code)]

fn main() {
    edge_gateway::main(None)
}
