//! The bindings of both guests.

#![allow(missing_docs, unreachable_pub, reason = "generated")]

wit_bindgen::generate!({ world: "husk:test/imports", generate_all });
