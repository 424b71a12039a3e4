//! Reads and compares the results of the programs.

use anyhow::{Result, ensure};

/// The programs that must not guide a change of the fuel counter: three in each language. Their mean is the published
/// figure, and they are shown only if `HUSK_HELD_OUT` is set.
const HELD_OUT: [&str; 12] = [
    "floats",
    "hashing",
    "diff",
    "c-qsort",
    "c-regex",
    "c-trees",
    "cpp-words",
    "cpp-paths",
    "cpp-sort",
    "go-xml",
    "go-regexp",
    "go-sort",
];

/// The checksum and the time of one program.
#[derive(Clone)]
pub struct Timing {
    name: String,
    checksum: String,
    /// The run time that the program has reported.
    pub nanoseconds: f64,
}

/// Parses several outputs of the same programs, and fails unless their checksums agree.
pub fn parse_all(outputs: &[String]) -> Result<Vec<Vec<Timing>>> {
    let timings = outputs.iter().map(|text| parse(text)).collect::<Result<Vec<_>>>()?;
    let results = |timings: &[Timing]| timings.iter().map(|it| it.checksum.clone()).collect::<Vec<_>>();
    ensure!(timings.iter().all(|it| results(it) == results(&timings[0])), "the results differ: {outputs:?}");
    Ok(timings)
}

/// Parses the output of the programs. Other lines, such as the chunk sizes of an HTTP response, are ignored.
fn parse(text: &str) -> Result<Vec<Timing>> {
    let timing = |line: &str| {
        let [name, checksum, nanoseconds] = line.split(' ').collect::<Vec<_>>()[..] else { return None };
        Some(Timing { name: name.into(), checksum: checksum.into(), nanoseconds: nanoseconds.parse().ok()? })
    };
    let timings: Vec<Timing> = text.lines().filter_map(timing).collect();
    ensure!(!timings.is_empty(), "no program has reported a time: {text}");
    Ok(timings)
}

/// Prints each later column relative to the first.
pub fn print_ratios(titles: &[&str], columns: &[Vec<Timing>]) {
    let (held_out, others): (Vec<_>, Vec<_>) =
        (0..columns[0].len()).partition(|row| HELD_OUT.contains(&&*columns[0][*row].name));
    print_table("Program for tuning", titles, columns, &others);

    match std::env::var_os("HUSK_HELD_OUT") {
        Some(_) => print_table("Held-out program", titles, columns, &held_out),
        None => println!("\nSet HUSK_HELD_OUT=1 to see the {} programs that are kept out of tuning.", held_out.len()),
    }
}

fn print_table(heading: &str, titles: &[&str], columns: &[Vec<Timing>], rows: &[usize]) {
    let ratios_of = |column: &Vec<Timing>| {
        Vec::from_iter(rows.iter().map(|row| column[*row].nanoseconds / columns[0][*row].nanoseconds))
    };
    let ratios = Vec::from_iter(columns[1..].iter().map(ratios_of));
    let print_row = |name: &str, cell: &dyn Fn(&[f64]) -> f64| {
        println!("| {name} |{}", ratios.iter().map(|column| format!(" {:.2} |", cell(column))).collect::<String>());
    };

    println!("\n| {heading} | {} |\n|{}", titles.join(" | "), "---|".repeat(columns.len()));
    for (position, row) in rows.iter().enumerate() {
        print_row(&columns[0][*row].name, &|column| column[position]);
    }
    print_row("Geometric mean", &|column| (column.iter().map(|it| it.ln()).sum::<f64>() / column.len() as f64).exp());
    print_row("Worst", &|column| column.iter().copied().fold(0.0, f64::max));
}
