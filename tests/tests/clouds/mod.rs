//! The gateway examples against mocks of cloud services. Each test runs in its own network namespace.

mod examples;
mod field;
