//! Floating-point instructions. The functions that they use are in `float.h`.

use wasmtime_environ::Trap;

use super::{Cause, Name, Writer};

impl Writer<'_> {
    pub(super) fn float(&mut self, Name { stem, bits, suffix }: Name) -> Option<()> {
        let value = match stem {
            "fconst" => format!("f{bits}_of({})", self.get(1, bits)?),
            "bitcast_float_from_int_" => format!("f{bits}_of({})", self.get(1, bits)?),
            "bitcast_int_from_float_" => format!("f{bits}_bits({})", self.get(1, bits)?),
            "fselect" => format!("{}?{}:{}", self.get(1, 32)?, self.get(2, bits)?, self.get(3, bits)?),
            "feq" | "fneq" | "flt" | "flteq" => {
                let holds = format!("f{bits}_{}({},{})", &stem[1..], self.get(1, bits)?, self.get(2, bits)?);
                return self.put(32, &holds);
            }
            "fadd" | "fsub" | "fmul" | "fdiv" | "fmaximum" | "fminimum" | "fcopysign" => {
                format!("f{bits}_{}({},{})", &stem[1..], self.get(1, bits)?, self.get(2, bits)?)
            }
            "ftrunc" | "ffloor" | "fceil" | "fnearest" | "fsqrt" | "fneg" | "fabs" => {
                format!("f{bits}_{}({})", &stem[1..], self.get(1, bits)?)
            }
            "f" => match suffix.strip_prefix("_from_")? {
                "f32" => format!("promote({})", self.get(1, 32)?),
                "f64" => format!("demote({})", self.get(1, 64)?),
                "x32_s" => format!("f{bits}_from_i32({})", self.get(1, 32)?),
                "x32_u" => format!("f{bits}_from_u32({})", self.get(1, 32)?),
                "x64_s" => format!("f{bits}_from_i64({})", self.get(1, 64)?),
                "x64_u" => format!("f{bits}_from_u64({})", self.get(1, 64)?),
                _ => return None,
            },
            "x" => self.truncate(bits, Name::new(suffix.strip_prefix("_from_")?))?,
            _ => return None,
        };
        self.put(bits, &value)
    }

    /// Converts a float, which `source` describes, to an integer of this many bits.
    fn truncate(&mut self, bits: u8, source: Name) -> Option<String> {
        let (float, a) = (source.bits, self.get(1, source.bits)?);
        let is_signed = source.suffix.starts_with("_s");
        let all_ones = u64::MAX >> (64 - bits);
        let (sign, least, greatest) =
            if is_signed { ('i', !(all_ones >> 1), all_ones >> 1) } else { ('u', 0, all_ones) };

        // These are the nearest floats outside the range, after truncation.
        let above = 2_f64.powi(i32::from(bits) - i32::from(is_signed));
        let below = match (is_signed, float) {
            (false, _) => -1.0,
            (true, 32) => (-above as f32).next_down().into(),
            (true, _) => (-above).next_down().min(-above - 1.0),
        };
        let constant = |value: f64| match float {
            32 => format!("f32_of({}u)", (value as f32).to_bits()),
            _ => format!("f64_of({}ull)", value.to_bits()),
        };

        let is_nan = format!("f{float}_neq({a},{a})");
        let is_low = format!("f{float}_lteq({a},{})", constant(below));
        let is_high = format!("f{float}_lteq({},{a})", constant(above));
        let converted = format!("f{float}_to_{sign}{bits}({a})");
        if source.suffix.ends_with("_sat") {
            return Some(format!("{is_nan}?0:{is_low}?{least}ull:{is_high}?{greatest}ull:{converted}"));
        }

        self.trap_if(&is_nan, Cause::Known(Trap::BadConversionToInteger));
        self.trap_if(&format!("{is_low}||{is_high}"), Cause::Known(Trap::IntegerOverflow));
        Some(converted)
    }
}
