//! Integer instructions.

use wasmtime_environ::Trap;

use super::{Cause, Name, Writer};

impl Writer<'_> {
    pub(super) fn integer(&mut self, Name { stem, bits, suffix }: Name) -> Option<()> {
        let value = match stem {
            "xzero" => return self.put(64, "0"),
            "xone" => return self.put(64, "1"),
            "xconst" => return self.get(1, 64).and_then(|value| self.put(64, &value)),
            "zext" | "sext" => {
                let sign = if stem == "sext" { 'i' } else { 'u' };
                return self.get(1, 32).and_then(|value| self.put(64, &format!("({sign}{bits}){value}")));
            }
            "xeq" | "xneq" | "xslt" | "xslteq" | "xult" | "xulteq" => {
                return self.compare(&stem[1..], bits, 1).and_then(|holds| self.put(32, &holds));
            }
            "xselect" => format!("{}?{}:{}", self.get(1, 32)?, self.get(2, bits)?, self.get(3, bits)?),
            "xmadd" => format!("{}*{}+{}", self.get(1, bits)?, self.get(2, bits)?, self.get(3, bits)?),
            "xdiv" | "xrem" => self.divide(stem, bits, suffix)?,
            _ if !matches!(bits, 32 | 64) => return None,
            _ if self.operand(2).is_some() => self.binary(stem, bits, suffix)?,
            _ => unary(stem, bits, &self.get(1, bits)?)?,
        };
        self.put(bits, &value)
    }

    /// Returns whether a relation such as `slteq` holds between the operand `first` and the next.
    pub(super) fn compare(&mut self, relation: &str, bits: u8, first: usize) -> Option<String> {
        let operator = match relation.trim_start_matches(['s', 'u']) {
            "eq" => "==",
            "neq" => "!=",
            "lt" => "<",
            "lteq" => "<=",
            "gt" => ">",
            "gteq" => ">=",
            _ => return None,
        };
        let get = if relation.starts_with('s') { Self::get_signed } else { Self::get };
        Some(format!("{}{operator}{}", get(self, first, bits)?, get(self, first + 1, bits)?))
    }

    fn binary(&mut self, stem: &str, bits: u8, suffix: &str) -> Option<String> {
        let a = self.get(1, bits)?;
        let sign = if suffix.starts_with("_s") { 'i' } else { 'u' };
        if let "xshl" | "xshr" | "xrotl" | "xrotr" = stem {
            let count = format!("({}&{})", self.get(2, 32)?, bits - 1);
            return Some(match stem {
                "xshl" => format!("{a}<<{count}"),
                "xshr" => format!("({sign}{bits}){a}>>{count}"),
                "xrotl" => format!("__builtin_rotateleft{bits}({a},{count})"),
                _ => format!("__builtin_rotateright{bits}({a},{count})"),
            });
        }

        let b = self.get(2, bits)?;
        if suffix == "_uoverflow_trap" {
            self.trap_if(&format!("{a}+{b}<{a}"), Cause::Listed);
        }
        Some(match stem {
            "xadd" => format!("{a}+{b}"),
            "xsub" => format!("{a}-{b}"),
            "xmul" => format!("{a}*{b}"),
            "xband" => format!("{a}&{b}"),
            "xbor" => format!("{a}|{b}"),
            "xbxor" => format!("{a}^{b}"),
            "xmin" => format!("({sign}{bits}){a}<({sign}{bits}){b}?{a}:{b}"),
            "xmax" => format!("({sign}{bits}){a}>({sign}{bits}){b}?{a}:{b}"),
            "xmulhi" => format!("high_{sign}64({a},{b})"),
            _ => return None,
        })
    }

    fn divide(&mut self, stem: &str, bits: u8, suffix: &str) -> Option<String> {
        let (a, b) = (self.get(1, bits)?, self.get(2, bits)?);
        self.trap_if(&format!("!{b}"), Cause::Known(Trap::IntegerDivisionByZero));

        let is_minus_one = format!("(i{bits}){b}==-1");
        Some(match (stem, suffix) {
            ("xdiv", "_u") => format!("divide_u{bits}({a},{b})"),
            ("xrem", "_u") => format!("{a}-divide_u{bits}({a},{b})*{b}"),
            ("xrem", _) => format!("{is_minus_one}?0:{a}-divide_i{bits}({a},{b})*{b}"),
            _ => {
                let overflows = format!("{is_minus_one}&&{a}==(u{bits})1<<{}", bits - 1);
                self.trap_if(&overflows, Cause::Known(Trap::IntegerOverflow));
                format!("divide_i{bits}({a},{b})")
            }
        })
    }
}

fn unary(stem: &str, bits: u8, a: &str) -> Option<String> {
    let long = if bits == 64 { "ll" } else { "" };
    Some(match stem {
        "xneg" => format!("-{a}"),
        "xbnot" => format!("~{a}"),
        "xbmask" => format!("{a}?-1ll:0"),
        "xabs" => format!("(i{bits}){a}<0?-{a}:{a}"),
        "xclz" => format!("{a}?__builtin_clz{long}({a}):{bits}"),
        "xctz" => format!("{a}?__builtin_ctz{long}({a}):{bits}"),
        "xpopcnt" => format!("__builtin_popcount{long}({a})"),
        "bswap" => format!("__builtin_bswap{bits}({a})"),
        _ => return None,
    })
}
