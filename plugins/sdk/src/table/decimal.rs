//! Exact numbers of up to 38 digits. Nothing here rounds: what does not fit is `None`.

use std::cmp::Ordering;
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

    /// With a scale of 2, the number in cents.
    pub fn units_at(self, scale: u8) -> Option<i128> {
        let factor = 10_i128.checked_pow(scale.abs_diff(self.scale).into())?;
        if scale >= self.scale {
            self.units.checked_mul(factor)
        } else {
            (self.units % factor == 0).then(|| self.units / factor)
        }
    }

    /// A float keeps any 15 digits. One that needs more was rounded on its way, as `1 / 3` is.
    pub fn of_float(float: f64) -> Option<Self> {
        Self::parse(&float.to_string()).filter(|number| number.digits() <= f64::DIGITS)
    }

    /// How many digits it has after its leading zeros.
    pub fn digits(self) -> u32 {
        self.units.unsigned_abs().checked_ilog10().map_or(0, |places| places + 1)
    }

    pub const fn is_zero(self) -> bool {
        self.units == 0
    }

    pub const fn has_decimals(self) -> bool {
        self.scale > 0
    }

    pub fn compare(self, other: Self) -> Ordering {
        if self.units.signum() != other.units.signum() || self.is_zero() {
            return self.units.signum().cmp(&other.units.signum());
        }
        let scale = self.scale.max(other.scale);
        // A number that overflows at the common scale is the one that is further from zero.
        match (self.units_at(scale), other.units_at(scale)) {
            (Some(own), Some(others)) => own.cmp(&others),
            (None, _) => self.units.cmp(&0),
            (_, None) => 0.cmp(&other.units),
        }
    }

    pub fn checked_neg(self) -> Option<Self> {
        Some(Self { units: self.units.checked_neg()?, ..self })
    }

    pub fn checked_abs(self) -> Option<Self> {
        Some(Self { units: self.units.checked_abs()?, ..self })
    }

    pub fn checked_add(self, other: Self) -> Option<Self> {
        let (own, others, scale) = self.aligned(other)?;
        Some(Self { units: own.checked_add(others)?, scale })
    }

    pub fn checked_sub(self, other: Self) -> Option<Self> {
        self.checked_add(other.checked_neg()?)
    }

    pub fn checked_mul(self, other: Self) -> Option<Self> {
        Some(Self { units: self.units.checked_mul(other.units)?, scale: self.scale.checked_add(other.scale)? })
    }

    /// The quotient has the decimals of the dividend, and more if it needs them.
    pub fn checked_div(self, other: Self) -> Option<Self> {
        (self.scale..=u8::MAX).find_map(|scale| {
            let dividend = self.units_at(scale.checked_add(other.scale)?)?;
            (dividend.checked_rem(other.units)? == 0).then(|| Self { units: dividend / other.units, scale })
        })
    }

    /// The quotient, rounded down to a whole number, as Jinja's `//` gives it.
    pub fn checked_div_floor(self, other: Self) -> Option<Self> {
        let (own, others, _) = self.aligned(other)?;
        let is_rounded_up = own.checked_rem(others)? != 0 && (own < 0) != (others < 0);
        Some(Self::new(own / others - i128::from(is_rounded_up), 0))
    }

    pub fn checked_rem(self, other: Self) -> Option<Self> {
        self.checked_sub(self.checked_div_floor(other)?.checked_mul(other)?)
    }

    pub fn checked_pow(self, exponent: Self) -> Option<Self> {
        let exponent = u8::try_from(exponent.units_at(0)?).ok()?;
        Some(Self { units: self.units.checked_pow(exponent.into())?, scale: self.scale.checked_mul(exponent)? })
    }

    fn aligned(self, other: Self) -> Option<(i128, i128, u8)> {
        let scale = self.scale.max(other.scale);
        Some((self.units_at(scale)?, other.units_at(scale)?, scale))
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
