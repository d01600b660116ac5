//! Corrects a leak in the components of componentize-py 0.25.1.
//!
//! Its runtime copies each `bytes` value that is passed to the host, and never frees the copy, so a builder would keep its
//! whole file in memory. Python code cannot reach the copy. The generated bindings get it from the runtime's `pop_list`, and
//! are changed here to call a wrapper, which has the runtime free the copy when the call has ended.
//!
//! No other version of the compiler may be corrected in this way, because one without the leak would free each copy twice.

use std::convert::Infallible;

use anyhow::Context as _;
use wasm_encoder::reencode::{self, Reencode, utils};
use wasm_encoder::{
    BlockType, CodeSection, Function, FunctionSection, Instruction, MemArg, MemArgTarget, RawSection, ValType,
};
use wasmparser::{CodeSectionReader, FunctionSectionReader, Operator, Parser, Payload, TypeRef};

/// Takes the call's context, the list's type, and the place for the copy's address. Returns the list's length. The address is
/// null unless the list is one of bytes.
const POP_LIST: &str = "wit_dylib_pop_list";
/// Takes the call's context, an address, a length, an alignment, and whether to wait for the end of the call.
const FREE: &str = "wit_dylib_dealloc_bytes";

/// Returns the corrected component.
pub(super) fn corrected(component: &[u8]) -> anyhow::Result<Vec<u8>> {
    let mut result = wasm_encoder::Component::new();
    let (mut depth, mut corrections) = (0, 0);
    for payload in Parser::new(0).parse_all(component) {
        let payload = payload?;
        match payload {
            Payload::Version { .. } => depth += 1,
            Payload::End(_) => depth -= 1,
            _ => {}
        }
        // Nested modules and components are copied whole, as sections of the outermost one.
        let Some((id, range)) = payload.as_section().filter(|_| depth == 1) else { continue };
        let range = usize::try_from(range.start)?..usize::try_from(range.end)?;
        let data = component.get(range).context("a section is incomplete")?;
        if matches!(payload, Payload::ModuleSection { .. })
            && let Some(mut bindings) = Bindings::of(data)?
        {
            let mut module = wasm_encoder::Module::new();
            bindings.parse_core_module(&mut module, Parser::new(0), data)?;
            result.section(&wasm_encoder::ModuleSection(&module));
            corrections += 1;
        } else {
            result.section(&RawSection { id, data });
        }
    }
    anyhow::ensure!(corrections == 1, "{corrections} of its modules import {POP_LIST}, but one was expected");
    Ok(result.finish())
}

/// The indexes of functions in the module of the bindings.
struct Bindings {
    pop_list: u32,
    pop_list_type: u32,
    free: u32,
    /// The wrapper comes last, so that no other index changes.
    wrapper: u32,
}

impl Bindings {
    /// Returns `None` for any other module.
    fn of(module: &[u8]) -> anyhow::Result<Option<Self>> {
        let (mut pop_list, mut free, mut functions) = (None, None, 0);
        for payload in Parser::new(0).parse_all(module) {
            match payload? {
                Payload::ImportSection(imports) => {
                    for import in imports.into_imports() {
                        let import = import?;
                        let TypeRef::Func(its_type) = import.ty else { continue };
                        match import.name {
                            POP_LIST => pop_list = Some((functions, its_type)),
                            FREE => free = Some(functions),
                            _ => {}
                        }
                        functions += 1;
                    }
                }
                Payload::FunctionSection(own) => functions += own.count(),
                _ => {}
            }
        }
        let Some((pop_list, pop_list_type)) = pop_list else { return Ok(None) };
        let free = free.with_context(|| format!("its bindings do not import {FREE}"))?;
        Ok(Some(Self { pop_list, pop_list_type, free, wrapper: functions }))
    }

    fn wrapper(&self) -> Function {
        let [context, list_type, place, length, address] = [0, 1, 2, 3, 4];
        let (alignment, after_the_call) = (1, 1);
        let mut function = Function::new([(2, ValType::I32)]);
        let mut code = function.instructions();
        code.local_get(context).local_get(list_type).local_get(place).call(self.pop_list).local_set(length);
        code.local_get(place)
            .i32_load(MemArg { offset: 0, align: 2, target: MemArgTarget::Memory(0), ordering: None })
            .local_tee(address);
        code.if_(BlockType::Empty);
        code.local_get(context).local_get(address).local_get(length).i32_const(alignment).i32_const(after_the_call);
        code.call(self.free).end();
        code.local_get(length).end();
        function
    }
}

impl Reencode for Bindings {
    type Error = Infallible;

    fn instruction<'a>(&mut self, operator: Operator<'a>) -> Result<Instruction<'a>, reencode::Error> {
        match operator {
            Operator::Call { function_index } if function_index == self.pop_list => Ok(Instruction::Call(self.wrapper)),
            other => utils::instruction(self, other),
        }
    }

    fn parse_function_section(
        &mut self,
        functions: &mut FunctionSection,
        section: FunctionSectionReader<'_>,
    ) -> Result<(), reencode::Error> {
        utils::parse_function_section(self, functions, section)?;
        functions.function(self.pop_list_type);
        Ok(())
    }

    fn parse_code_section(
        &mut self,
        code: &mut CodeSection,
        section: CodeSectionReader<'_>,
    ) -> Result<(), reencode::Error> {
        utils::parse_code_section(self, code, section)?;
        code.function(&self.wrapper());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    /// Before you change the version here, find out whether the new one still leaks. If it does not, remove this module.
    #[test]
    fn the_compiler_is_the_version_that_leaks() {
        assert!(super::super::COMPILER.contains("componentize-py==0.25.1 "));
    }
}
