//! Arithmetic on numbers of up to 38 digits. Nothing here rounds: a result that cannot be written exactly is `None`.

use std::cmp::Ordering;
use std::fmt;

use waybill_guest::table::Decimal;

/// `units` divided by ten to the power of `scale`.
#[derive(Debug, Clone, Copy, Default)]
pub struct Exact {
    units: i128,
    scale: u8,
}

impl Exact {
    pub const fn new(units: i128, scale: u8) -> Self {
        Self { units, scale }
    }

    pub fn parse(text: &str) -> Option<Self> {
        let scale = text.split_once('.').map_or(0, |(_, fraction)| fraction.len()).try_into().ok()?;
        Some(Self { units: Decimal::parse(text)?.units_at(scale)?, scale })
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

    /// With a scale of 2, the number in cents.
    pub fn units_at(self, scale: u8) -> Option<i128> {
        Decimal::new(self.units, self.scale).units_at(scale)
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

    pub fn negated(self) -> Option<Self> {
        Some(Self { units: self.units.checked_neg()?, ..self })
    }

    pub fn absolute(self) -> Option<Self> {
        Some(Self { units: self.units.checked_abs()?, ..self })
    }

    pub fn plus(self, other: Self) -> Option<Self> {
        let (own, others, scale) = self.aligned(other)?;
        Some(Self { units: own.checked_add(others)?, scale })
    }

    pub fn minus(self, other: Self) -> Option<Self> {
        self.plus(other.negated()?)
    }

    pub fn times(self, other: Self) -> Option<Self> {
        Some(Self { units: self.units.checked_mul(other.units)?, scale: self.scale.checked_add(other.scale)? })
    }

    /// The quotient has the decimals of the dividend, and more if it needs them.
    pub fn divided(self, other: Self) -> Option<Self> {
        (self.scale..=u8::MAX).find_map(|scale| {
            let dividend = self.units_at(scale.checked_add(other.scale)?)?;
            (dividend.checked_rem(other.units)? == 0).then(|| Self { units: dividend / other.units, scale })
        })
    }

    /// The quotient, rounded down to a whole number, as Jinja's `//` gives it.
    pub fn floor_divided(self, other: Self) -> Option<Self> {
        let (own, others, _) = self.aligned(other)?;
        let is_rounded_up = own.checked_rem(others)? != 0 && (own < 0) != (others < 0);
        Some(Self::new(own / others - i128::from(is_rounded_up), 0))
    }

    pub fn remainder(self, other: Self) -> Option<Self> {
        self.minus(self.floor_divided(other)?.times(other)?)
    }

    pub fn power(self, exponent: Self) -> Option<Self> {
        let exponent = u8::try_from(exponent.units_at(0)?).ok()?;
        Some(Self { units: self.units.checked_pow(exponent.into())?, scale: self.scale.checked_mul(exponent)? })
    }

    fn aligned(self, other: Self) -> Option<(i128, i128, u8)> {
        let scale = self.scale.max(other.scale);
        Some((self.units_at(scale)?, other.units_at(scale)?, scale))
    }
}

impl fmt::Display for Exact {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        Decimal::new(self.units, self.scale).fmt(formatter)
    }
}
