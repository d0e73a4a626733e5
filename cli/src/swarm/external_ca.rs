//! Parses `--external-ca protocol=cfssl,url=…[,cacert=FILE]`, and reads PEM files.

use wsw_engine_types::{Map, swarm::ExternalCa};

use crate::{args::values, request::set, text_file};

pub fn check(value: &str) -> Result<(), String> {
    parse(value, "").map(drop)
}

pub fn check_pem(path: &str) -> Result<(), String> {
    pem(path).map(drop)
}

/// Reads a PEM file.
pub fn pem(path: &str) -> Result<String, String> {
    let content = text_file::read(path).map_err(|why| format!("open {path}: {why}"))?;
    if content.contains("-----BEGIN ") {
        Ok(content)
    } else {
        Err("file contents must be in PEM format".into())
    }
}

/// Parses one external authority; `root` is its certificate if none is named.
pub fn parse(text: &str, root: &str) -> Result<ExternalCa, String> {
    let (mut protocol, mut url, mut certificate) = (None, None, root.to_owned());
    let mut options = Map::new();
    for field in values::split_csv(text)? {
        let (key, value) = field
            .split_once('=')
            .ok_or_else(|| format!("invalid field '{field}' must be a key=value pair"))?;
        match key.to_lowercase().as_str() {
            "protocol" if value.eq_ignore_ascii_case("cfssl") => protocol = Some("cfssl"),
            "protocol" => return Err(format!("unrecognized external CA protocol {value}")),
            "url" => url = Some(value.to_owned()),
            "cacert" => {
                let content = text_file::read(value).map_err(|why| {
                    format!("unable to read CA cert for external CA: open {value}: {why}")
                })?;
                if !content.contains("-----BEGIN ") {
                    return Err("CA cert for external CA must be in PEM format".into());
                }
                certificate = content;
            }
            _ => {
                options.insert(key.to_owned(), value.to_owned());
            }
        }
    }
    let protocol = protocol.ok_or("the external-ca option needs a protocol= parameter")?;
    let url = url.ok_or("the external-ca option needs a url= parameter")?;
    Ok(ExternalCa {
        protocol: Some(protocol.into()),
        url: Some(url),
        options: set(options),
        certificate: Some(certificate),
    })
}
