//! Parses the pieces of a template to a tree. Errors have Go's texts: `template: name:1: unclosed
//! action`.

use super::{
    Cause, Dialect, Error, funcs,
    lex::{self, Piece, Token, TokenKind},
    value::Val,
};

/// Deepest nesting of blocks and parentheses, each of which takes stack. `else if` nests, too.
const MAX_DEPTH: usize = 100;

#[derive(Debug)]
pub enum Node {
    Text(String),
    Action(Pipe),
    If {
        pipe: Pipe,
        then: Vec<Node>,
        otherwise: Vec<Node>,
    },
    With {
        pipe: Pipe,
        then: Vec<Node>,
        otherwise: Vec<Node>,
    },
    Range {
        pipe: Pipe,
        body: Vec<Node>,
        otherwise: Vec<Node>,
    },
    Break,
    Continue,
}

#[derive(Debug, Default)]
pub struct Pipe {
    /// Variables on the left of `:=` or `=`.
    pub variables: Vec<String>,
    pub assigns: bool,
    pub commands: Vec<Vec<Expr>>,
}

#[derive(Debug)]
pub struct Expr {
    pub term: Term,
    /// Fields that are read from the term's value.
    pub chain: Vec<String>,
    /// Byte position for error texts: that of the last field, as in Go.
    pub at: usize,
}

#[derive(Debug)]
pub enum Term {
    Dot,
    Variable(String),
    Function(String),
    Constant(Val),
    Nil,
    Pipe(Pipe),
}

struct Parser<'a> {
    name: &'a str,
    source: &'a str,
    pieces: std::vec::IntoIter<Piece>,
    dialect: &'a dyn Dialect,
    depth: usize,
}

/// Reason for the end of a list of nodes.
#[derive(PartialEq)]
enum Stop {
    Source,
    End,
    Else(Vec<Token>),
}

pub fn parse(name: &str, source: &str, dialect: &dyn Dialect) -> Result<Vec<Node>, Error> {
    let mut parser = Parser {
        name,
        source,
        pieces: Vec::new().into_iter(),
        dialect,
        depth: 0,
    };
    let pieces = lex::pieces(source, dialect.free_keys());
    parser.pieces = pieces
        .map_err(|(at, why)| parser.fail(at, &why))?
        .into_iter();
    let (nodes, end) = parser.list()?;
    match end {
        Stop::Source => Ok(nodes),
        Stop::End => Err(parser.fail(source.len(), "unexpected {{end}}")),
        Stop::Else(_) => Err(parser.fail(source.len(), "unexpected {{else}}")),
    }
}

fn line(source: &str, at: usize) -> usize {
    1 + source[..at.min(source.len())].matches('\n').count()
}

impl Parser<'_> {
    fn fail(&self, at: usize, why: &str) -> Error {
        let line = line(self.source, at);
        Error {
            line,
            cause: Cause::Syntax,
            text: format!("template: {}:{line}: {why}", self.name),
        }
    }

    fn descend(&mut self, at: usize) -> Result<(), Error> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(self.fail(at, &format!("nested deeper than {MAX_DEPTH} levels")));
        }
        Ok(())
    }

    fn list(&mut self) -> Result<(Vec<Node>, Stop), Error> {
        let mut nodes = Vec::new();
        while let Some(piece) = self.pieces.next() {
            let (tokens, at) = match piece {
                Piece::Text(text) => {
                    nodes.push(Node::Text(text));
                    continue;
                }
                Piece::Action { tokens, at } => (trimmed(tokens), at),
            };
            let keyword = match tokens.first() {
                Some(Token {
                    kind: TokenKind::Word(word),
                    ..
                }) => word.clone(),
                Some(_) => String::new(),
                None => return Err(self.fail(at, "missing value for command")),
            };
            match keyword.as_str() {
                "end" => return Ok((nodes, Stop::End)),
                "else" => return Ok((nodes, Stop::Else(trimmed(tokens[1..].to_vec())))),
                "if" | "with" | "range" => {
                    nodes.push(self.branch(&keyword, tokens[1..].to_vec(), at)?)
                }
                "break" => nodes.push(Node::Break),
                "continue" => nodes.push(Node::Continue),
                _ => nodes.push(Node::Action(self.pipe(&tokens, at, "command")?)),
            }
        }
        Ok((nodes, Stop::Source))
    }

    fn branch(&mut self, keyword: &str, tokens: Vec<Token>, at: usize) -> Result<Node, Error> {
        self.descend(at)?;
        let pipe = self.pipe(&tokens, at, keyword)?;
        let (then, end) = self.list()?;
        let otherwise = match end {
            Stop::Source => return Err(self.fail(self.source.len(), "unexpected EOF")),
            Stop::End => Vec::new(),
            Stop::Else(rest) => match rest.first() {
                Some(Token {
                    kind: TokenKind::Word(word),
                    at,
                }) if word == keyword => {
                    let (word, at) = (word.clone(), *at);
                    vec![self.branch(&word, rest[1..].to_vec(), at)?]
                }
                Some(token) => return Err(self.fail(token.at, "unexpected token in else")),
                None => match self.list()? {
                    (nodes, Stop::End) => nodes,
                    _ => return Err(self.fail(self.source.len(), "unexpected EOF")),
                },
            },
        };
        self.depth -= 1;
        Ok(match keyword {
            "if" => Node::If {
                pipe,
                then,
                otherwise,
            },
            "with" => Node::With {
                pipe,
                then,
                otherwise,
            },
            _ => Node::Range {
                pipe,
                body: then,
                otherwise,
            },
        })
    }

    fn pipe(&mut self, tokens: &[Token], at: usize, context: &str) -> Result<Pipe, Error> {
        let mut pipe = Pipe::default();
        let mut rest = tokens;
        if let Some(op) = tokens
            .iter()
            .position(|token| matches!(token.kind, TokenKind::Declare | TokenKind::Assign))
        {
            for token in &tokens[..op] {
                match &token.kind {
                    TokenKind::Variable(name) => pipe.variables.push(name.clone()),
                    TokenKind::Space | TokenKind::Comma => {}
                    _ => return Err(self.fail(token.at, &format!("unexpected token in {context}"))),
                }
            }
            pipe.assigns = tokens[op].kind == TokenKind::Assign;
            rest = &tokens[op + 1..];
        }
        let mut depth = 0usize;
        for part in rest.split(|token| {
            match token.kind {
                TokenKind::Open => depth += 1,
                TokenKind::Close => depth = depth.saturating_sub(1),
                _ => {}
            }
            depth == 0 && token.kind == TokenKind::Pipe
        }) {
            let command = self.command(part)?;
            if command.is_empty() {
                return Err(self.fail(at, &format!("missing value for {context}")));
            }
            pipe.commands.push(command);
        }
        Ok(pipe)
    }

    fn command(&mut self, tokens: &[Token]) -> Result<Vec<Expr>, Error> {
        let mut operands: Vec<Expr> = Vec::new();
        let mut at = 0;
        let mut adjacent = false;
        while let Some(token) = tokens.get(at) {
            at += 1;
            let term =
                match &token.kind {
                    TokenKind::Space => {
                        adjacent = false;
                        continue;
                    }
                    TokenKind::Field(name) if adjacent => {
                        if let Some(last) = operands.last_mut() {
                            last.chain.push(name.clone());
                            last.at = token.at;
                        }
                        continue;
                    }
                    TokenKind::Field(name) => {
                        operands.push(Expr {
                            term: Term::Dot,
                            chain: vec![name.clone()],
                            at: token.at,
                        });
                        adjacent = true;
                        continue;
                    }
                    TokenKind::Dot => Term::Dot,
                    TokenKind::Variable(name) => Term::Variable(name.clone()),
                    TokenKind::Word(word) => self.word(word, token.at)?,
                    TokenKind::Number(text) => Term::Constant(number(text).ok_or_else(|| {
                        self.fail(token.at, &format!("bad number syntax: {text:?}"))
                    })?),
                    TokenKind::Text(text) => Term::Constant(Val::text(text.as_str())),
                    TokenKind::Open => {
                        let close = closing(&tokens[at..])
                            .ok_or_else(|| self.fail(token.at, "unclosed left paren"))?;
                        self.descend(token.at)?;
                        let inner =
                            self.pipe(&tokens[at..at + close], token.at, "parenthesized pipeline")?;
                        self.depth -= 1;
                        at += close + 1;
                        Term::Pipe(inner)
                    }
                    TokenKind::Close => return Err(self.fail(token.at, "unexpected right paren")),
                    _ => return Err(self.fail(token.at, "unexpected token in operand")),
                };
            operands.push(Expr {
                term,
                chain: Vec::new(),
                at: token.at,
            });
            adjacent = true;
        }
        Ok(operands)
    }

    fn word(&self, word: &str, at: usize) -> Result<Term, Error> {
        match word {
            "true" => Ok(Term::Constant(Val::Bool(true))),
            "false" => Ok(Term::Constant(Val::Bool(false))),
            "nil" => Ok(Term::Nil),
            _ if funcs::exists(word) || self.dialect.has(word) => {
                Ok(Term::Function(word.to_owned()))
            }
            _ => Err(Error {
                cause: Cause::UnknownFunction(word.to_owned()),
                ..self.fail(at, &format!("function {word:?} not defined"))
            }),
        }
    }
}

fn closing(tokens: &[Token]) -> Option<usize> {
    let mut depth = 1;
    tokens.iter().position(|token| {
        match token.kind {
            TokenKind::Open => depth += 1,
            TokenKind::Close => depth -= 1,
            _ => {}
        }
        depth == 0
    })
}

fn trimmed(mut tokens: Vec<Token>) -> Vec<Token> {
    while tokens
        .last()
        .is_some_and(|token| token.kind == TokenKind::Space)
    {
        tokens.pop();
    }
    let spaces = tokens
        .iter()
        .take_while(|token| token.kind == TokenKind::Space)
        .count();
    tokens.drain(..spaces);
    tokens
}

fn number(text: &str) -> Option<Val> {
    let text = text.to_ascii_lowercase().replace('_', "");
    let digits = text.trim_start_matches(['-', '+']);
    let (prefix, radix) = [("0x", 16), ("0b", 2), ("0o", 8), ("0", 8)]
        .into_iter()
        .find(|(prefix, _)| digits.starts_with(prefix) && digits != "0")
        .unwrap_or(("", 10));
    i64::from_str_radix(&text.replacen(prefix, "", 1), radix)
        .ok()
        .map(Val::Int)
        .or_else(|| text.parse().ok().map(Val::Float))
}
