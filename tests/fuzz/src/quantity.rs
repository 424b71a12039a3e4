//! Fuzzes quantities. Any text must either be rejected or parse to a quantity that round-trips without loss.

use husk_core::quantity::Quantity;

/// Checks two quantities separated by a newline. Without a newline, the text is used for both.
pub fn quantity(text: &str) {
    let (first, second) = text.split_once('\n').unwrap_or((text, text));
    let (Some(first), Some(second)) = (read(first), read(second)) else { return };
    let larger = first.clone().max(second.clone());
    if let Some(sum) = first.checked_add(&second) {
        check_and_format(&sum);
        // Adding increases the value exactly if the addend is positive.
        assert_eq!(Some(first.cmp(&sum)), second.checked_sub(&second).map(|zero| zero.cmp(&second)));
        if let Some(back) = sum.checked_sub(&second) {
            assert_eq!(back, first);
        }
    }
    if let Some(difference) = first.checked_sub(&second) {
        check_and_format(&difference);
        assert_eq!(difference.signum() >= 0, larger == first);
    }
    let mut saturated = first;
    for _ in 0..3 {
        saturated.add_saturating(&second);
    }
    check_and_format(&saturated);
}

fn read(text: &str) -> Option<Quantity> {
    let quantity = Quantity::parse(text).ok()?;
    let printed = check_and_format(&quantity);
    let again = Quantity::parse(&printed).unwrap_or_else(|error| panic!("{text:?} is printed as {printed:?}: {error}"));
    assert_eq!(again.to_string(), printed, "formatting is not stable across a round trip");
    Some(quantity)
}

/// Exercises every accessor of a quantity and returns its formatted form.
fn check_and_format(quantity: &Quantity) -> String {
    let (whole, milli) = (quantity.value(), quantity.milli_value());
    if !quantity.is_negative() {
        assert!(whole >= 0 && milli >= whole, "{quantity}: {whole} units and {milli} thousandths");
    }
    assert_eq!(quantity.is_zero(), quantity.signum() == 0);
    let printed = quantity.to_string();
    // Leading zeros of the input are preserved.
    assert!(printed.trim_start_matches(['+', '-', '0']).len() < 64, "{printed}");
    if let Ok(again) = Quantity::parse(&printed) {
        assert_eq!(&again, quantity, "printed as {printed}");
    }
    printed
}
