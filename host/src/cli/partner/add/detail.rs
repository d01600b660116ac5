//! The details about the sender or the receiver that an example's template needs, and their valid values.

use iban::{BaseIban, Iban, ParseIbanError};

/// A value for which the template contains a sample. No file may be sent with the sample still in it.
pub(super) struct Detail {
    pub option: &'static str,
    pub what: &'static str,
    pub sample: &'static str,
    pub form: Form,
}

/// The template checks these rules too, but only when it builds a file, and it cannot say which answer was wrong. So no
/// rule here may be stricter than the template's.
#[derive(Clone, Copy)]
pub(super) enum Form {
    Any,
    /// At most this many characters.
    AtMost(usize),
    /// A regular expression for the whole value, and the same rule in words.
    Pattern(&'static str, &'static str),
    Iban,
    RoutingNumber,
}

impl Form {
    /// Says what is wrong with the value.
    pub fn check(self, value: &str) -> Result<(), String> {
        let require = |holds: bool, rule: &str| if holds { Ok(()) } else { Err(rule.to_owned()) };
        match self {
            Self::Any => Ok(()),
            Self::AtMost(most) => {
                let length = value.chars().count();
                require(length <= most, &format!("this has {length} characters, and the limit is {most}"))
            }
            Self::Pattern(pattern, rule) => {
                require(regex::Regex::new(&format!("^(?:{pattern})$")).is_ok_and(|whole| whole.is_match(value)), rule)
            }
            Self::Iban => match value.replace(' ', "").to_ascii_uppercase().parse::<BaseIban>().map(Iban::try_from) {
                // A country can join the registry after this program was built.
                Ok(Ok(_) | Err(ParseIbanError::UnknownCountry(_))) => Ok(()),
                Ok(Err(_)) => Err("this IBAN does not have the length and form of its country".to_owned()),
                Err(_) => Err("this is not a valid IBAN; check it for a typing error".to_owned()),
            },
            Self::RoutingNumber => {
                let digits: Option<Vec<_>> = value.chars().map(|character| character.to_digit(10)).collect();
                let digits = digits.filter(|all| all.len() == 9).ok_or("a routing number has exactly 9 digits")?;
                let sum: u32 = digits.iter().zip([3, 7, 1].iter().cycle()).map(|(digit, weight)| digit * weight).sum();
                require(sum.is_multiple_of(10), "this is not a valid routing number; check it for a typing error")
            }
        }
    }
}
