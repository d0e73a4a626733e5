//! The secret of a receiver: its URL, and then lines with headers.
//!
//! Invariant: no error quotes it. The URL often has the token.

/// See the module's documentation. It has no `Debug`.
pub struct Address {
    pub url: String,
    pub headers: Vec<(String, String)>,
}

impl Address {
    /// Reads a secret whose URL has one of these schemes.
    pub fn parse(secret: &[u8], schemes: [&str; 2]) -> Result<Self, String> {
        let text = str::from_utf8(secret).map_err(|_| "it is not UTF-8 text")?;
        let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
        let mut lines = (1..).zip(lines).filter(|(_, line)| !line.is_empty());
        let is_url = |url: &&str| {
            let parts = url.split_once("://");
            parts.is_some_and(|(scheme, rest)| schemes.contains(&scheme) && !rest.is_empty())
                && !url.contains(|it: char| it.is_whitespace() || it.is_control())
        };
        let [plain, secure] = schemes;
        let url = lines.next().map(|(_, url)| url).filter(is_url);
        let url = url.ok_or_else(|| {
            format!("its first line is no URL that begins with {plain}:// or {secure}://")
        })?;
        let header = |(number, line): (u32, &str)| {
            let is_valid = |(name, value): &(&str, &str)| {
                !name.is_empty()
                    && (name.bytes()).all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it))
                    && !value.contains(char::is_control)
                    && !value.starts_with("//")
            };
            let (name, value) = (line.split_once(':').filter(is_valid))
                .ok_or_else(|| format!("line {number} is no header, as in Name: value"))?;
            Ok((name.to_owned(), value.trim().to_owned()))
        };
        Ok(Self {
            url: url.to_owned(),
            headers: lines.map(header).collect::<Result<_, String>>()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WEB: [&str; 2] = ["http", "https"];

    #[test]
    fn reads_a_secret_as_editors_save_it() {
        let text = "\u{feff}https://host/topic\r\n\r\nAuthorization: Bearer a:b\r\n";
        let address = Address::parse(text.as_bytes(), WEB).unwrap();
        assert_eq!(address.url, "https://host/topic");
        let header = ("Authorization".to_owned(), "Bearer a:b".to_owned());
        assert_eq!(address.headers, [header]);
    }

    #[test]
    fn errors_do_not_quote_it() {
        for text in [
            "sesame",
            "smtp://sesame",
            "https://host/ sesame",
            "https://host\nsesame",
            "https://host\nhttps://sesame",
        ] {
            let error = Address::parse(text.as_bytes(), WEB).err().unwrap();
            assert!(
                error.contains("line") && !error.contains("sesame"),
                "{error}"
            );
        }
    }

    proptest::proptest! {
        #[test]
        fn accepted_parts_have_no_control_character(text in "(https://|[a:/ \\x00\r\n]){0,12}") {
            if let Ok(Address { url, headers }) = Address::parse(text.as_bytes(), WEB) {
                let mut parts = headers.into_iter().flat_map(<[String; 2]>::from).chain([url]);
                assert!(!parts.any(|part| part.contains(char::is_control)));
            }
        }
    }
}
