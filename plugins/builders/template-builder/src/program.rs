//! A template, compiled and then changed so that its operators know exact numbers.
//!
//! The engine lets no value define an operator, and would order a number object by its kind. So each instruction for an
//! operator or a condition becomes a jump to a detour at the program's end. The detour calls a filter of `operators`, runs
//! the original instruction if that filter has no result, and jumps back. No instruction moves, and every error keeps its
//! place in the template.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::sync::Arc;

use minijinja::machinery::{self, CompiledTemplate, Instruction, Instructions, TemplateConfig};
use minijinja::syntax::SyntaxConfig;
use minijinja::{AutoEscape, Environment, Error, Value};
use waybill_guest::table::Decimal;

use crate::builtins;
use crate::error::wrong;
use crate::number::exact;
use crate::operators::{AFTER_AND, BEFORE_AND, CONDITION, KEEP_RIGHT, OPERATE};

const NAME: &str = "template";
/// In place of the number under which the engine would remember a filter.
const NOT_CACHED: u8 = u8::MAX;

/// The whole template is one block, because the engine streams only blocks of a program that it did not compile itself.
pub struct Program<'source>(BTreeMap<&'source str, Instructions<'source>>);

pub fn auto_escape(_: &str) -> AutoEscape {
    AutoEscape::Custom("format".into())
}

impl<'source> Program<'source> {
    pub fn compile(source: &'source str) -> Result<Self, Error> {
        let syntax_config =
            SyntaxConfig::builder().trim_blocks(true).lstrip_blocks(true).keep_trailing_newline(true).build()?;
        let config = TemplateConfig { syntax_config, default_auto_escape: Arc::new(auto_escape) };
        let mut code = CompiledTemplate::new(NAME, source, &config)?.instructions;
        // A jump past all instructions ends the program before its detours.
        let end = code.add(Instruction::Jump(u32::MAX));
        let mut ends_of_ands = BTreeSet::new();
        for at in 0..end {
            if let Some(Instruction::JumpIfFalseOrPop(target)) = code.get(at) {
                ends_of_ands.insert(*target);
            }
            rewrite(&mut code, at)?;
        }
        for at in ends_of_ands {
            detour(&mut code, at, |original, _| {
                vec![Instruction::LoadConst(at.into()), filter(AFTER_AND, 2), original]
            });
        }
        Ok(Self(BTreeMap::from([(NAME, code)])))
    }

    pub fn render(&self, environment: &Environment<'_>, values: Value, output: impl Write) -> Result<(), Error> {
        let (nothing, mut unused) = (Instructions::new(NAME, ""), String::new());
        let mut unused = machinery::make_string_output(&mut unused);
        let (_, mut state) = machinery::eval(environment, &nothing, values, &self.0, &mut unused, auto_escape(NAME))?;
        state.render_block_to_write(NAME, output)
    }
}

fn rewrite(code: &mut Instructions<'_>, at: u32) -> Result<(), Error> {
    let Some(instruction) = code.get(at).cloned() else { return Ok(()) };
    match instruction {
        Instruction::JumpIfTrueOrPop(target) if target == at + 2 && loads_zero(code.get(at + 1)) => {
            // `amount or 0` is zero either way.
        }
        Instruction::JumpIfFalse(_) | Instruction::JumpIfTrueOrPop(_) | Instruction::Not => {
            detour(code, at, |original, _| vec![filter(CONDITION, 1), original]);
        }
        Instruction::JumpIfFalseOrPop(target) => {
            detour(code, at, |original, _| {
                vec![Instruction::LoadConst(target.into()), filter(BEFORE_AND, 2), original]
            });
        }
        Instruction::CompareAndPreserve(comparison) => {
            // The engine does not export the type of `comparison`, so its name is all that can be matched.
            let name = format!("{comparison:?}");
            let link = match name.as_str() {
                "Eq" => Instruction::Eq,
                "Ne" => Instruction::Ne,
                "Lt" => Instruction::Lt,
                "Lte" => Instruction::Lte,
                "Gt" => Instruction::Gt,
                "Gte" => Instruction::Gte,
                "In" | "NotIn" => Instruction::In,
                _ => return Err(wrong("this chain of comparisons is not supported: join them with `and`")),
            };
            detour(code, at, |_, start| {
                let mut steps = vec![filter(KEEP_RIGHT, 2), Instruction::UnpackList(3)];
                steps.extend(operation(link, start + 2));
                steps.extend((name == "NotIn").then_some(Instruction::Not));
                steps
            });
        }
        Instruction::ApplyFilter(name, arguments, cached) => {
            if let Some(place) = code.get_mut(at) {
                *place = Instruction::ApplyFilter(builtins::exact_name(name), arguments, cached);
            }
        }
        Instruction::CallBlock(_) | Instruction::LoadBlocks | Instruction::Include(_) => {
            return Err(wrong(
                "a template is one file: use a macro in place of `block`, `extends`, `include` or `import`",
            ));
        }
        other if operator(&other).is_some() => detour(code, at, operation),
        _ => {}
    }
    Ok(())
}

/// An operator's sign and the number of its operands.
const fn operator(instruction: &Instruction<'_>) -> Option<(&'static str, u16)> {
    Some(match instruction {
        Instruction::Eq => ("==", 2),
        Instruction::Ne => ("!=", 2),
        Instruction::Lt => ("<", 2),
        Instruction::Lte => ("<=", 2),
        Instruction::Gt => (">", 2),
        Instruction::Gte => (">=", 2),
        Instruction::In => ("in", 2),
        Instruction::Add => ("+", 2),
        Instruction::Sub => ("-", 2),
        Instruction::Mul => ("*", 2),
        Instruction::Div => ("/", 2),
        Instruction::IntDiv => ("//", 2),
        Instruction::Rem => ("%", 2),
        Instruction::Pow => ("**", 2),
        Instruction::Neg => ("-", 1),
        Instruction::StringConcat => ("~", 2),
        Instruction::GetItem => ("[]", 2),
        Instruction::Slice => ("[:]", 4),
        _ => return None,
    })
}

/// The steps that take an operator's place, if the first of them stands at `start`.
fn operation(original: Instruction<'_>, start: u32) -> Vec<Instruction<'_>> {
    let Some((sign, operands)) = operator(&original) else { return vec![original] };
    // Four steps, one for each operand but the first, and a jump stand before the original.
    let original_at = start + 4 + u32::from(operands);
    let mut steps = vec![
        Instruction::LoadConst(sign.into()),
        filter(OPERATE, operands + 1),
        Instruction::UnpackList(usize::from(operands) + 1),
        Instruction::JumpIfFalse(original_at),
    ];
    steps.extend((1..operands).map(|_| Instruction::DiscardTop));
    steps.extend([Instruction::Jump(original_at + 1), original]);
    steps
}

/// Replaces an instruction by the steps that are made from it and from the place of their first.
fn detour<'source>(
    code: &mut Instructions<'source>,
    at: u32,
    steps: impl FnOnce(Instruction<'source>, u32) -> Vec<Instruction<'source>>,
) {
    let (span, line) = (code.get_span(at), code.get_line(at).and_then(|line| line.try_into().ok()));
    // Nothing reaches this instruction. Adding it is the only way to learn where the program ends.
    let start = code.add(Instruction::Jump(u32::MAX)) + 1;
    let Some(place) = code.get_mut(at) else { return };
    let original = std::mem::replace(place, Instruction::Jump(start));
    for step in steps(original, start).into_iter().chain([Instruction::Jump(at + 1)]) {
        match span {
            Some(span) => code.add_with_span(step, span),
            None => code.add_with_line(step, line.unwrap_or(1)),
        };
    }
}

const fn filter(name: &str, arguments: u16) -> Instruction<'_> {
    Instruction::ApplyFilter(name, Some(arguments), NOT_CACHED)
}

fn loads_zero(instruction: Option<&Instruction<'_>>) -> bool {
    matches!(instruction, Some(Instruction::LoadConst(value)) if exact(value).is_some_and(Decimal::is_zero))
}
