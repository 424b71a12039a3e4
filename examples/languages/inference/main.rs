//! Scores a pump's sensor readings with an ONNX model, and reports those that do not fit normal operation.

use std::error::Error;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::{env, process};

use rten::{Model, ModelOptions, ValueView, op_registry};

/// The model that `model.py` writes. `load_file` would read one from a volume instead.
const MODEL: &[u8] = include_bytes!("model.onnx");
/// Number of values in a reading: flow, pressure, current and temperature.
const SENSORS: usize = 4;
/// Highest score of a normal reading.
const THRESHOLD: f32 = 0.1;

fn main() {
    if let Err(error) = run() {
        eprintln!("anomaly: {error}");
        process::exit(1);
    }
}

fn run() -> Result<(), Box<dyn Error>> {
    let path = env::args().nth(1).ok_or("usage: anomaly READINGS.csv")?;
    let file = File::open(&path).map_err(|error| format!("{path}: {error}"))?;

    // The linker drops the operators that are not listed.
    let model = ModelOptions::with_ops(op_registry!(Div, MatMul, Mul, ReduceMean, Sub)).load_static_slice(MODEL)?;

    for (number, line) in (1..).zip(BufReader::new(file).lines()) {
        let reading =
            parse(&line?).ok_or_else(|| format!("{path}:{number}: expected {SENSORS} numbers with commas"))?;
        let score = score(&model, &reading)?;
        println!("{score:.6} {}", if score <= THRESHOLD { "normal" } else { "anomaly" });
    }
    Ok(())
}

fn parse(line: &str) -> Option<[f32; SENSORS]> {
    let values: Option<Vec<f32>> = line.split(',').map(|value| value.trim().parse().ok()).collect();
    values?.try_into().ok()
}

/// Returns the mean squared error with which the model reconstructs a reading.
fn score(model: &Model, reading: &[f32; SENSORS]) -> Result<f32, Box<dyn Error>> {
    let input = ValueView::from_shape([1, SENSORS], reading)?;
    let (_, scores) = model.run_one(input.into(), None)?.into_shape_vec::<f32, 1>()?;
    Ok(scores[0])
}
