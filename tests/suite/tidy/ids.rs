//! A function that takes several ids takes the types of `waybill_rules::ids`, so that no caller can swap them.

use syn::visit::{self, Visit};

use super::sources;

/// The parameters for which there is a type of id.
const TYPED: [&str; 4] = ["job", "attempt", "destination", "tenant"];

#[test]
fn tidy_no_function_takes_ids_that_a_caller_could_swap() -> anyhow::Result<()> {
    for source in sources::product()? {
        if source.text.contains("Uuid") {
            assert_eq!(with_plain_ids(&source.syntax()?), [""; 0], "{}", source.path.display());
        }
    }
    let file = syn::parse_file("fn a(job: Uuid, attempt: Uuid) {} fn b(job: JobId, token: Uuid) {}")?;
    assert_eq!(with_plain_ids(&file), ["a"]);
    Ok(())
}

fn with_plain_ids(file: &syn::File) -> Vec<String> {
    let mut found = Found(Vec::new());
    found.visit_file(file);
    found.0
}

struct Found(Vec<String>);

impl Visit<'_> for Found {
    fn visit_signature(&mut self, signature: &syn::Signature) {
        let plain: Vec<String> = signature.inputs.iter().filter_map(name_of_plain_id).collect();
        if plain.len() > 1 && plain.iter().any(|name| TYPED.contains(&name.as_str())) {
            self.0.push(signature.ident.to_string());
        }
        visit::visit_signature(self, signature);
    }
}

fn name_of_plain_id(input: &syn::FnArg) -> Option<String> {
    let syn::FnArg::Typed(syn::PatType { pat, ty, .. }) = input else { return None };
    match (&**pat, &**ty) {
        (syn::Pat::Ident(name), syn::Type::Path(kind)) if kind.path.is_ident("Uuid") => Some(name.ident.to_string()),
        _ => None,
    }
}
