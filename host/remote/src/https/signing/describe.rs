//! Describes a signing recipe as text, for a golden file. Unlike a signature, the description can be reviewed, and it
//! stays the same when the delivered file changes.

use crate::transport::recipe::{Recipe, SigningStep};

/// In a rehearsal, this header carries the texts that were hashed or signed, in base64.
pub const SIGNED_TEXTS_HEADER: &str = "waybill-signed-texts";
/// Longer descriptions are cut, so that they fit into a header.
const MOST_CHARACTERS: usize = 16_000;

#[derive(Clone, Default)]
struct Words {
    text: String,
    /// The text is a formula, such as `hex(sha256(body))`.
    is_formula: bool,
}

impl Words {
    fn inline(self) -> String {
        if self.is_formula { format!("{{{}}}", self.text) } else { self.text }
    }
}

/// Returns each output with a formula in place of what the host computes, and the texts that those formulas name.
pub(crate) fn describe(recipe: &Recipe) -> (Vec<(String, String)>, String) {
    let (mut all, mut texts) = (Vec::<Words>::new(), Vec::new());
    for step in &recipe.steps {
        let words = |number: &usize| all.get(*number).cloned().unwrap_or_default();
        let mut operand = |number| match words(number) {
            Words { text, is_formula: true } => text,
            Words { text, is_formula: false } => {
                let lines: Vec<_> = text
                    .split('\n')
                    .map(|line| format!("{}{}", if line.is_empty() { ">" } else { "> " }, line.replace('\r', "\\r")))
                    .collect();
                texts.push(format!("text #{}\n{}\n", texts.len() + 1, lines.join("\n")));
                format!("text #{}", texts.len())
            }
        };
        let text = match step {
            SigningStep::Text(text) => text.clone(),
            SigningStep::Join(parts) => parts.iter().map(|part| words(part).inline()).collect(),
            SigningStep::Body => "body".to_owned(),
            SigningStep::Hash(value, algorithm) => format!("{}({})", lower_case(algorithm), operand(value)),
            SigningStep::Encode(value, encoding) => format!("{}({})", lower_case(encoding), operand(value)),
            SigningStep::Sign { value, key, derivation } if derivation.is_empty() => {
                format!("sign({}, key {key:?})", operand(value))
            }
            SigningStep::Sign { value, key, derivation } => {
                format!("sign({}, key {key:?} derived with {derivation:?})", operand(value))
            }
        };
        all.push(Words { text: cut(&text), is_formula: !matches!(step, SigningStep::Text(_) | SigningStep::Join(_)) });
    }
    let output =
        |(name, value): &(String, usize)| (name.clone(), all.get(*value).cloned().unwrap_or_default().inline());
    (recipe.outputs.iter().map(output).collect(), cut(&texts.concat()))
}

fn lower_case(name: &impl std::fmt::Debug) -> String {
    format!("{name:?}").to_lowercase()
}

fn cut(text: &str) -> String {
    text.chars().take(MOST_CHARACTERS).collect()
}
