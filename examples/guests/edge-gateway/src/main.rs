//! The gateway without TLS, which builds with Rust alone.

fn main() {
    edge_gateway::main(None)
}
