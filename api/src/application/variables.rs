//! Variables of Spin's interfaces: where a task gets them, and their use in a component's texts.

/// Name of the environment variable that sets a variable.
pub fn environment_name(variable: &str) -> String {
    format!("SPIN_VARIABLE_{}", variable.to_ascii_uppercase())
}

/// True if the secret or config with this target sets the variable: its file has that name.
pub fn is_set_by(variable: &str, target: &str) -> bool {
    let file = target.rsplit('/').next().unwrap_or_default();
    file.replace('-', "_").eq_ignore_ascii_case(variable)
}

/// Replaces each `{{ name }}` of a text.
pub fn expand<'a>(
    mut text: &'a str,
    mut value: impl FnMut(&'a str) -> String,
) -> Result<String, &'static str> {
    let mut expanded = String::new();
    while let Some((before, rest)) = text.split_once("{{") {
        let (name, after) = rest.split_once("}}").ok_or("{{ is not closed")?;
        expanded += before;
        expanded += &value(name.trim());
        text = after;
    }
    Ok(expanded + text)
}

/// Names of the variables that a text uses.
pub fn used(text: &str) -> Result<Vec<&str>, &'static str> {
    let mut names = Vec::new();
    expand(text, |name| {
        names.push(name);
        String::new()
    })?;
    Ok(names)
}
