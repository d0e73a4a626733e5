//! Dockerfiles as people write them, and files of any content.

use super::*;
use proptest::prelude::*;

fn kinds(text: &str) -> Vec<Kind> {
    let file = Dockerfile::parse(text.as_bytes()).unwrap();
    file.instructions.into_iter().map(|one| one.kind).collect()
}

fn failure(text: &str) -> String {
    Dockerfile::parse(text.as_bytes()).unwrap_err().to_string()
}

const FILES: [&str; 9] = [
    "FROM alpine\nENTRYPOINT tail -f /dev/null\n",
    "# syntax=docker/dockerfile:1\nFROM scratch\nCOPY app.wasm /\nENTRYPOINT [\"/app.wasm\"]\n",
    "FROM node:20-alpine AS deps\nWORKDIR /app\nCOPY package*.json ./\n\
     RUN --mount=type=cache,target=/var/cache/npm \\\n    npm ci --omit=dev\n\
     FROM node:20-alpine\nENV NODE_ENV=production \\\n    PORT=3000\nWORKDIR /app\n\
     COPY --from=deps --chown=node:node /app/node_modules ./node_modules\nCOPY . .\nUSER node\n\
     EXPOSE 3000/tcp\nHEALTHCHECK --interval=30s --timeout=3s --retries=3 CMD wget -qO- localhost:3000 || exit 1\n\
     CMD [\"node\", \"server.js\"]\n",
    "ARG GO=1.22\nFROM --platform=$BUILDPLATFORM golang:${GO}-bookworm AS build\nARG TARGETOS TARGETARCH\n\
     WORKDIR /src\nCOPY go.mod go.sum ./\nRUN go mod download\nCOPY . .\n\
     RUN CGO_ENABLED=0 GOOS=$TARGETOS GOARCH=$TARGETARCH \\\n  # small binary\n  go build -ldflags=\"-s -w\" -o /out/app ./cmd/app\n\
     FROM gcr.io/distroless/static:nonroot\nCOPY --from=build /out/app /app\nENTRYPOINT [\"/app\"]\n",
    "from debian:bookworm-slim\nmaintainer Jane Doe <jane@example.org>\n\
     run apt-get update && apt-get install -y --no-install-recommends \\\n\n        curl \\\n        git \\\n    && rm -rf /var/lib/apt/lists/*\n\
     env PATH /opt/bin:$PATH\nvolume [\"/data\", \"/logs\"]\nstopsignal SIGQUIT\nonbuild copy . /src\n",
    "FROM python:3.12-slim\r\nRUN <<EOF\r\nset -e\r\npip install flask\r\nEOF\r\nCOPY <<-\"CONF\" <<run.sh /etc/app/\r\n\tname = $HOME\r\n\tCONF\r\nexec python\r\nrun.sh\r\nSHELL [\"/bin/bash\", \"-o\", \"pipefail\", \"-c\"]\r\n",
    "# escape=`\nFROM mcr.microsoft.com/windows/nanoserver\nCOPY testfile.txt c:\\\nRUN dir `\n  c:\\\n",
    "FROM ubuntu\nLABEL org.opencontainers.image.title=\"My app\" \\\n      version='1.0' multi=\"a\\\nb\"\nLABEL old style label\n\
     ADD --checksum=sha256:24454f830cdb571e2c4ad15481119c43b3cafd48dd869a9b2945d1036d1dc68d https://example.org/x.tar.gz /\n\
     ADD --chmod=644 a.txt b.txt /dir/\nARG a b=\"c d\" e\nHEALTHCHECK NONE\n",
    "FROM rust:1 AS b\nRUN --mount=type=bind,target=. --mount=type=secret,id=token,env=TOKEN --network=none cargo build\nRUN --mount=type=tmpfs,target=/tmp,size=1g true\nCOPY --link --parents --exclude=*.md ./a/./b /x/\n",
];

#[test]
fn prints_real_files_so_that_they_parse_again() {
    for text in FILES {
        let file = Dockerfile::parse(text.as_bytes()).unwrap();
        let again = Dockerfile::parse(file.to_string().as_bytes()).unwrap();
        let kinds = |file: &Dockerfile| -> Vec<Kind> {
            file.instructions
                .iter()
                .map(|one| one.kind.clone())
                .collect()
        };
        assert_eq!(kinds(&file), kinds(&again), "{text}");
        assert_eq!(file.directives(), again.directives());
    }
}

#[test]
fn files_of_any_editor_mean_the_same() {
    let plain = kinds("FROM a\nRUN echo x\nCOPY b /\n");
    for text in [
        "\u{feff}FROM a\r\nRUN echo x\r\nCOPY b /\r\n",
        "\tfrom\ta\n\trun echo x\n\tcopy\tb\t/",
        "From a\n\n  # why\nRun \\\n  echo x\nCopy b / \t\n",
    ] {
        assert_eq!(kinds(text), plain, "{text:?}");
    }
}

#[test]
fn tells_shell_form_from_json() {
    let shell = |text: &str| Command::Shell(text.to_owned());
    assert_eq!(
        kinds(
            "FROM a\nENTRYPOINT tail -f /dev/null\nCMD [\"a\", \"b c\"]\nCMD ['a']\nCMD [ -f x ]\nCMD"
        ),
        [
            Kind::From(From {
                image: "a".into(),
                ..From::default()
            }),
            Kind::Entrypoint(shell("tail -f /dev/null")),
            Kind::Cmd(Command::Exec(vec!["a".into(), "b c".into()])),
            Kind::Cmd(shell("['a']")),
            Kind::Cmd(shell("[ -f x ]")),
            Kind::Cmd(shell("")),
        ]
    );
    let default = ["/bin/sh".to_owned(), "-c".into()];
    assert_eq!(
        shell("tail -f x").arguments(&default),
        ["/bin/sh", "-c", "tail -f x"]
    );
}

#[test]
fn keeps_old_and_new_form_of_variables() {
    let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    assert_eq!(
        kinds("FROM a\nENV A=1 B='x y'\nENV PATH  /a:$PATH b\nLABEL \"a b\"=c")[1..],
        [
            Kind::Env(vec![pair("A", "1"), pair("B", "'x y'")]),
            Kind::Env(vec![pair("PATH", "/a:$PATH b")]),
            Kind::Label(vec![pair("\"a b\"", "c")]),
        ]
    );
}

#[test]
fn heredocs_become_files_of_copy() {
    let Kind::Copy(copy) = kinds(FILES[5]).remove(2) else {
        panic!("not a copy");
    };
    let [Source::Heredoc(conf), Source::Heredoc(script)] = &copy.sources[..] else {
        panic!("{copy:?}");
    };
    assert_eq!(
        (conf.text().as_str(), conf.expands),
        ("name = $HOME\n", false)
    );
    assert_eq!((script.name.as_str(), script.expands), ("run.sh", true));
    assert_eq!(copy.target, "/etc/app/");
}

#[test]
fn errors_name_line_and_reason() {
    for (text, expected) in [
        (
            "FROM a\n\nRUM x",
            "dockerfile parse error on line 3: unknown instruction: RUM (did you mean RUN?)",
        ),
        (
            "FRM a",
            "dockerfile parse error on line 1: unknown instruction: FRM (did you mean FROM?)",
        ),
        (
            "hello world",
            "dockerfile parse error on line 1: unknown instruction: hello",
        ),
        (
            "FROM a b",
            "dockerfile parse error on line 1: FROM requires either one or three arguments",
        ),
        (
            "FROM a AS 1b",
            "line 1: invalid name for build stage: \"1b\"",
        ),
        (
            "FROM a\nCOPY x",
            "line 2: COPY requires at least two arguments, but only one was provided. Destination could not be determined",
        ),
        ("FROM a\nENV a", "line 2: ENV must have two arguments"),
        (
            "FROM a\nENV a=b c",
            "line 2: Syntax error - can't find = in \"c\". Must be of the form: name=value",
        ),
        (
            "FROM a\nCMD [1]",
            "arrays must be comprised of strings only",
        ),
        ("FROM a\nCOPY --form=b x y", "line 2: unknown flag: form"),
        (
            "FROM a\nCOPY --from=$b x y",
            "variable expansion is not supported for --from",
        ),
        (
            "FROM a\nSHELL bash",
            "SHELL requires the arguments to be in JSON form",
        ),
        (
            "FROM a\nONBUILD FROM b",
            "FROM isn't allowed as an ONBUILD trigger",
        ),
        ("FROM a\nONBUILD ONBUILD RUN b", "Chaining ONBUILD"),
        (
            "FROM a\nHEALTHCHECK TEST x",
            "Unknown type \"TEST\" in HEALTHCHECK (try CMD)",
        ),
        (
            "FROM a\nHEALTHCHECK --interval=1us CMD x",
            "cannot be less than 1ms",
        ),
        (
            "FROM a\nRUN --mount=type=disk x",
            "line 2: unsupported mount type \"disk\"",
        ),
        (
            "FROM a\nRUN --security=insecure x",
            "--security=insecure is not supported",
        ),
        ("FROM a\nWORKDIR", "WORKDIR requires exactly one argument"),
        ("FROM a\nARG", "ARG requires at least one argument"),
    ] {
        let error = failure(text);
        assert!(error.contains(expected), "{error}");
    }
}

/// Lines that are likely to be instructions, with the letters that the language gives a meaning.
fn any_file() -> impl Strategy<Value = String> {
    let name = prop::sample::select(vec![
        "FROM",
        "RUN",
        "copy",
        "ADD",
        "ENV",
        "ARG",
        "LABEL",
        "CMD",
        "ONBUILD",
        "ONBUILD RUN",
        "HEALTHCHECK",
        "EXPOSE",
        "#",
        "# escape=`",
        "EOF",
        "\\",
        "",
    ]);
    let rest = "[a-c=$\\{}:/#%'\"\\[\\],<\\-`\\\\ \t\r\n*?\u{b}\u{feff}é]{0,24}";
    let heredoc = prop::sample::select(vec!["", "", " <<EOF", " <<-\"EOF\"", " \\", " `", "\r"]);
    let line = (name, rest, heredoc).prop_map(|(name, rest, end)| format!("{name} {rest}{end}"));
    prop::collection::vec(line, 0..8).prop_map(|lines| lines.join("\n"))
}

proptest! {
    #[test]
    fn any_bytes_are_read_or_refused(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let _ = Dockerfile::parse(&bytes);
    }

    #[test]
    fn printed_files_give_the_same_instructions(text in any_file()) {
        if let Ok(file) = Dockerfile::parse(text.as_bytes()) {
            let printed = file.to_string();
            let again = Dockerfile::parse(printed.as_bytes());
            let again = again.map_err(|error| TestCaseError::fail(format!("{error}: {printed:?}")))?;
            let kinds = |file: &Dockerfile| -> Vec<Kind> {
                file.instructions.iter().map(|one| one.kind.clone()).collect()
            };
            prop_assert_eq!(kinds(&file), kinds(&again), "{:?}", printed);
            prop_assert_eq!(again.to_string(), printed);
        }
    }

    #[test]
    fn any_word_is_expanded_or_refused(word in "[a$\\{}:/#%'\"\\\\+?*! -]{0,30}") {
        let _ = words::expand(&word, '\\', &|_| Some("a/b".into()));
        let _ = words::expand_all(&word, '`', &|_| None);
        let _ = words::split(&word, '\\');
    }
}
