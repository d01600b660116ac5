//! Refuses a job whose query is certain to fail for want of a parameter, before the job uses up a delivery key.

use serde_json::Value;

use crate::actions::action::Input;
use crate::actions::message::Message;
use crate::error::OperationError;

/// `typed` are those of the `required` parameters that cannot be empty.
pub(crate) fn require_parameters(scope: &Value, required: &[String], typed: &[String]) -> Result<(), OperationError> {
    let is_missing = |name: &&String| match scope.get(name) {
        Some(value) => typed.contains(name) && value.as_str().is_some_and(|text| text.trim().is_empty()),
        None => true,
    };
    let missing: Vec<&str> = required.iter().filter(is_missing).map(String::as_str).collect();
    let Some(first) = missing.first() else { return Ok(()) };
    let (what, them) =
        if missing.len() == 1 { ("a value for the parameter", "it") } else { ("values for the parameters", "each") };
    let given = scope.as_object().into_iter().flat_map(|scope| scope.keys());
    let unused: Vec<&str> = given.filter(|name| !required.contains(name)).map(String::as_str).collect();
    let unused = if unused.is_empty() { String::new() } else { format!(", and does not use {}", unused.join(" or ")) };
    let text =
        format!("The destination needs {what} {}{unused}. Nothing was done. Give {them} with ", missing.join(", "));
    let message = Message::new(text).input(Input::Scope).text(format!(", as in {first}=VALUE."));
    Err(OperationError::conflict("ParameterMissing", message).with("parameters", missing))
}
