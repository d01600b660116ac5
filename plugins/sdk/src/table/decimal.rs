//! Exact numbers of up to 38 digits. Nothing here rounds: what does not fit is `None`.

use std::fmt;

/// `units` divided by ten to the power of `scale`.
#[derive(Debug, Clone, Copy, Default)]
pub struct Decimal {
    units: i128,
    scale: u8,
}

impl Decimal {
    pub const fn new(units: i128, scale: u8) -> Self {
        Self { units, scale }
    }

    pub fn parse(text: &str) -> Option<Self> {
        let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
        if !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        Some(Self { units: [whole, fraction].concat().parse().ok()?, scale: fraction.len().try_into().ok()? })
    }

    pub fn is_negative(self) -> bool {
        self.units < 0
    }

    pub fn checked_add(self, other: Self) -> Option<Self> {
        let scale = self.scale.max(other.scale);
        Some(Self { units: self.units_at(scale)?.checked_add(other.units_at(scale)?)?, scale })
    }

    /// With a scale of 2, the number in cents.
    pub fn units_at(self, scale: u8) -> Option<i128> {
        let factor = 10_i128.checked_pow(scale.abs_diff(self.scale).into())?;
        if scale >= self.scale {
            self.units.checked_mul(factor)
        } else {
            (self.units % factor == 0).then(|| self.units / factor)
        }
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scale = usize::from(self.scale);
        let mut digits = format!("{:01$}", self.units.unsigned_abs(), scale + 1);
        if scale > 0 {
            digits.insert(digits.len() - scale, '.');
        }
        formatter.pad_integral(!self.is_negative(), "", &digits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sum_is_exact_or_missing() {
        let sum = |a: &str, b: &str| Some(Decimal::parse(a)?.checked_add(Decimal::parse(b)?)?.to_string());
        for (a, b, expected) in
            [("0.1", "0.20", "0.30"), ("-0.05", "0", "-0.05"), ("9007199254740993", "+2", "9007199254740995")]
        {
            assert_eq!(sum(a, b).as_deref(), Some(expected));
        }
        for wrong in ["", "-", ".-1", "1,5", "1e3", "NaN", &"9".repeat(38)] {
            assert_eq!(sum(wrong, "0.1"), None, "{wrong}");
        }
    }
}
