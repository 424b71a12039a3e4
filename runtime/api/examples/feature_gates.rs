//! Prints the table of feature gates, which is the last section of the page that `manifest_fields` prints.

fn main() {
    print!("{}", husk_api::gate_table_markdown());
}
