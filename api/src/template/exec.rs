//! Executes a parsed template on a value.

use super::{
    Budget, Cause, Dialect, Error, MissingKey, Template, funcs,
    parse::{Expr, Node, Pipe, Term},
    value::{Kind, Val},
};

/// Bytes of a value, and entries of a searched list, that count as one step.
const STEP_BYTES: usize = 64;
const STEP_ENTRIES: usize = 16;

/// Result of executing a list of nodes.
enum Flow {
    On,
    Break,
    Continue,
}

struct Run<'a> {
    template: &'a Template,
    dialect: &'a dyn Dialect,
    missing: MissingKey,
    budget: &'a mut Budget,
    /// Position of the last operand.
    at: usize,
    out: String,
    variables: Vec<(String, Val)>,
}

impl Template {
    /// Executes the template on a value.
    pub fn render(
        &self,
        value: &Val,
        dialect: &dyn Dialect,
        missing: MissingKey,
        budget: &mut Budget,
    ) -> Result<String, Error> {
        let mut run = Run {
            template: self,
            dialect,
            missing,
            budget,
            at: 0,
            out: String::new(),
            variables: vec![("$".into(), value.clone())],
        };
        run.list(&self.nodes, value)?;
        Ok(run.out)
    }
}

impl Run<'_> {
    fn spend(&mut self, steps: usize) -> Result<(), Error> {
        let left = self.budget.steps.checked_sub(steps + 1);
        self.budget.steps =
            left.ok_or_else(|| self.fail_at(Cause::Steps, self.at, "", "too many steps"))?;
        Ok(())
    }

    fn write(&mut self, text: &str) -> Result<(), Error> {
        let left = self.budget.output.checked_sub(text.len());
        self.budget.output =
            left.ok_or_else(|| self.fail_at(Cause::Output, self.at, "", "too much output"))?;
        self.out.push_str(text);
        Ok(())
    }

    fn list(&mut self, nodes: &[Node], dot: &Val) -> Result<Flow, Error> {
        for node in nodes {
            match node {
                Node::Text(text) => self.write(text)?,
                Node::Action(pipe) => {
                    let value = self.pipe(pipe, dot)?;
                    if pipe.variables.is_empty() {
                        self.write(&value.to_string())?;
                    }
                }
                Node::If {
                    pipe,
                    then,
                    otherwise,
                } => {
                    let scope = self.variables.len();
                    let chosen = if self.pipe(pipe, dot)?.is_true() {
                        then
                    } else {
                        otherwise
                    };
                    let flow = self.list(chosen, dot)?;
                    self.variables.truncate(scope);
                    if !matches!(flow, Flow::On) {
                        return Ok(flow);
                    }
                }
                Node::With {
                    pipe,
                    then,
                    otherwise,
                } => {
                    let scope = self.variables.len();
                    let value = self.pipe(pipe, dot)?;
                    let flow = if value.is_true() {
                        self.list(then, &value)?
                    } else {
                        self.list(otherwise, dot)?
                    };
                    self.variables.truncate(scope);
                    if !matches!(flow, Flow::On) {
                        return Ok(flow);
                    }
                }
                Node::Range {
                    pipe,
                    body,
                    otherwise,
                } => self.range(pipe, body, otherwise, dot)?,
                Node::Break => return Ok(Flow::Break),
                Node::Continue => return Ok(Flow::Continue),
            }
        }
        Ok(Flow::On)
    }

    fn range(
        &mut self,
        pipe: &Pipe,
        body: &[Node],
        otherwise: &[Node],
        dot: &Val,
    ) -> Result<(), Error> {
        let scope = self.variables.len();
        let value = self.commands(pipe, dot)?;
        let items: Vec<(Val, Val)> = match &value {
            Val::List(items) => items
                .iter()
                .enumerate()
                .map(|(at, item)| (Val::Int(at as i64), item.clone()))
                .collect(),
            Val::Bytes(bytes) => bytes
                .iter()
                .enumerate()
                .map(|(at, byte)| (Val::Int(at as i64), Val::Int((*byte).into())))
                .collect(),
            Val::Object(object) if matches!(object.kind, Kind::Map | Kind::NilMap) => object
                .sorted()
                .into_iter()
                .map(|(key, value)| (Val::text(key.as_str()), value.clone()))
                .collect(),
            Val::Int(_) | Val::Nil | Val::Missing => Vec::new(),
            other => {
                return Err(self.fail(
                    pipe.commands.first().and_then(|command| command.first()),
                    &format!("range can't iterate over {other}"),
                ));
            }
        };
        self.spend(value.size() / STEP_ENTRIES)?;
        let count = if let Val::Int(count) = value {
            count
        } else {
            0
        };
        if items.is_empty() && count <= 0 {
            self.list(otherwise, dot)?;
        }
        let numbers = (0..count).map(|at| (Val::Int(at), Val::Int(at)));
        for (key, item) in items.into_iter().chain(numbers) {
            self.spend(0)?;
            match pipe.variables.as_slice() {
                [only] => self.set(only, item.clone(), pipe.assigns)?,
                [first, second, ..] => {
                    self.set(first, key, pipe.assigns)?;
                    self.set(second, item.clone(), pipe.assigns)?;
                }
                [] => {}
            }
            let flow = self.list(body, &item)?;
            self.variables.truncate(scope);
            if matches!(flow, Flow::Break) {
                break;
            }
        }
        self.variables.truncate(scope);
        Ok(())
    }

    fn set(&mut self, name: &str, value: Val, assigns: bool) -> Result<(), Error> {
        self.search(name, self.variables.len())?;
        let existing = if assigns {
            self.variables
                .iter_mut()
                .rev()
                .find(|(known, _)| known == name)
        } else {
            None
        };
        match existing {
            Some((_, slot)) => *slot = value,
            None => self.variables.push((name.to_owned(), value)),
        }
        Ok(())
    }

    /// Spends the steps for finding a name in a list.
    fn search(&mut self, name: &str, entries: usize) -> Result<(), Error> {
        self.spend((entries / STEP_ENTRIES + 1) * (name.len() / STEP_BYTES + 1) - 1)
    }

    fn pipe(&mut self, pipe: &Pipe, dot: &Val) -> Result<Val, Error> {
        let value = self.commands(pipe, dot)?;
        for name in &pipe.variables {
            self.set(name, value.clone(), pipe.assigns)?;
        }
        Ok(value)
    }

    fn commands(&mut self, pipe: &Pipe, dot: &Val) -> Result<Val, Error> {
        let mut last: Option<Val> = None;
        for command in &pipe.commands {
            last = Some(self.command(command, last, dot)?);
        }
        Ok(last.unwrap_or_default())
    }

    fn command(&mut self, command: &[Expr], piped: Option<Val>, dot: &Val) -> Result<Val, Error> {
        let Some((first, rest)) = command.split_first() else {
            return Ok(Val::Nil);
        };
        let mut args = Vec::with_capacity(command.len());
        for expr in rest {
            let value = self.expr(expr, dot)?;
            let decides = if value.is_true() { "or" } else { "and" };
            if matches!(&first.term, Term::Function(name) if name == decides) {
                return Ok(value);
            }
            args.push(value);
        }
        args.extend(piped);
        if let Term::Function(name) = &first.term {
            let value = self.call(name, command, &args)?;
            return self.chain(first, value, &first.chain);
        }
        if args.is_empty() {
            return self.expr(first, dot);
        }
        self.method(first, dot, &args)
    }

    fn call(&mut self, name: &str, command: &[Expr], args: &[Val]) -> Result<Val, Error> {
        self.at = command.first().map_or(self.at, |function| function.at);
        for value in args {
            self.spend(value.size() / STEP_BYTES)?;
        }
        let result = if funcs::exists(name) {
            funcs::call(name, args).map_err(|why| (Cause::Operand, why))
        } else {
            self.dialect
                .call(name, args)
                .map_err(|why| (Cause::Dialect(why.clone()), why))
        };
        let value = result.map_err(|(cause, why)| {
            let why = format!("error calling {name}: {why}");
            self.fail_at(cause, self.at, &describe_command(command), &why)
        })?;
        self.spend(value.size() / STEP_BYTES)?;
        Ok(value)
    }

    /// Calls a method; `Label` is the only one.
    fn method(&mut self, expr: &Expr, dot: &Val, args: &[Val]) -> Result<Val, Error> {
        match (expr.chain.as_slice(), dot, args) {
            ([name], Val::Object(object), [Val::Text(label)]) if name == "Label" => {
                if object.kind == Kind::Header {
                    let title = label.rsplit('.').next().unwrap_or_default();
                    return Ok(Val::from(title.replace(['-', '_'], " ")));
                }
                let labels = object.get("\u{0}labels").or_else(|| object.get("Labels"));
                Ok(labels
                    .and_then(|labels| labels.get(label))
                    .cloned()
                    .unwrap_or_else(|| Val::text("")))
            }
            _ => {
                let what = describe(expr);
                Err(self.fail(
                    Some(expr),
                    &format!("{what} is not a method but has arguments"),
                ))
            }
        }
    }

    fn expr(&mut self, expr: &Expr, dot: &Val) -> Result<Val, Error> {
        self.at = expr.at;
        self.spend(0)?;
        let value = match &expr.term {
            Term::Dot => dot.clone(),
            Term::Variable(name) => {
                self.search(name, self.variables.len())?;
                match self.variables.iter().rev().find(|(known, _)| known == name) {
                    Some((_, value)) => value.clone(),
                    None => {
                        let text = format!(
                            "template: {}:1: undefined variable {name:?}",
                            self.template.name
                        );
                        return Err(Error {
                            text,
                            ..self.fail_at(Cause::Syntax, expr.at, "", "")
                        });
                    }
                }
            }
            Term::Constant(value) => value.clone(),
            Term::Nil => Val::Nil,
            Term::Function(name) => self.call(name, std::slice::from_ref(expr), &[])?,
            Term::Pipe(pipe) => self.pipe(pipe, dot)?,
        };
        self.chain(expr, value, &expr.chain)
    }

    fn chain(&mut self, expr: &Expr, value: Val, chain: &[String]) -> Result<Val, Error> {
        chain.iter().try_fold(value, |value, name| {
            self.search(name, value.len().unwrap_or_default())?;
            self.field(expr, &value, name).map_err(|error| Error {
                cause: Cause::UnknownField(describe(expr)),
                ..error
            })
        })
    }

    fn field(&self, expr: &Expr, value: &Val, name: &str) -> Result<Val, Error> {
        match value {
            Val::Object(object) => match (object.get(name), object.kind) {
                (Some(value), _) => Ok(value.clone()),
                (None, Kind::Map) if self.missing == MissingKey::Empty => Ok(Val::text("")),
                (None, Kind::Map) if self.missing == MissingKey::Error => {
                    Err(self.fail(Some(expr), &format!("map has no entry for key {name:?}")))
                }
                (None, Kind::Map | Kind::NilMap | Kind::Header) => Ok(Val::Missing),
                // Embedded Go structs may be named or omitted.
                (None, Kind::Struct(_)) if name == "Annotations" || name == "Meta" => {
                    Ok(value.clone())
                }
                (None, Kind::Struct(_) | Kind::Row(_)) => Err(self.fail(
                    Some(expr),
                    &format!("can't evaluate field {name} in type {}", value.type_name()),
                )),
            },
            Val::Nil | Val::Missing => Err(self.fail(
                Some(expr),
                &format!("nil pointer evaluating {}.{name}", "interface {}"),
            )),
            other => Err(self.fail(
                Some(expr),
                &format!("can't evaluate field {name} in type {}", other.type_name()),
            )),
        }
    }

    /// Formats an error like Go, with the position and text of the node.
    fn fail(&self, expr: Option<&Expr>, why: &str) -> Error {
        let at = expr.map_or(self.at, |expr| expr.at);
        self.fail_at(
            Cause::Operand,
            at,
            &expr.map(describe).unwrap_or_default(),
            why,
        )
    }

    fn fail_at(&self, cause: Cause, at: usize, what: &str, why: &str) -> Error {
        let name = self.template.name;
        let before = &self.template.text[..at.min(self.template.text.len())];
        let line = 1 + before.matches('\n').count();
        let column = before.len() - before.rfind('\n').map_or(0, |newline| newline + 1);
        let text =
            format!("template: {name}:{line}:{column}: executing {name:?} at <{what}>: {why}");
        Error { line, cause, text }
    }
}

/// Formats a call with its arguments as Go does.
fn describe_command(command: &[Expr]) -> String {
    command.iter().map(describe).collect::<Vec<_>>().join(" ")
}

fn describe(expr: &Expr) -> String {
    let chain: String = expr.chain.iter().map(|name| format!(".{name}")).collect();
    match &expr.term {
        Term::Dot if chain.is_empty() => ".".into(),
        Term::Dot => chain,
        Term::Variable(name) | Term::Function(name) => format!("{name}{chain}"),
        Term::Constant(Val::Text(text)) => format!("{text:?}{chain}"),
        Term::Constant(value) => format!("{value}{chain}"),
        Term::Nil => "nil".into(),
        Term::Pipe(pipe) => {
            let commands: Vec<_> = pipe
                .commands
                .iter()
                .map(|command| describe_command(command))
                .collect();
            format!("({}){chain}", commands.join(" | "))
        }
    }
}
