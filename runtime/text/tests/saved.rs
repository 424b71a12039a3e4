//! Tests of the tolerant readers.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use husk_text::pem;
use husk_text::text::{self, Encoding, NotText};

/// An Ed25519 key pair from OpenSSL.
const PRIVATE: &str = "MC4CAQAwBQYDK2VwBCIEICVHhGsYIVVP9R68YfAdYku/UYLt4b57iNFiGLjKdtnq";
const PUBLIC: &str = "MCowBQYDK2VwAyEA4r2Mna9B7Kg/KqTTWRJu4dDk5sVSfOi5gj98EiK9YSs=";

fn strict(label: &str, body: &str) -> String {
    format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n")
}

fn encodings(text: &str) -> Vec<Vec<u8>> {
    let all = [Encoding::Utf8, Encoding::Utf16Le, Encoding::Utf16Be];
    all.iter().flat_map(|encoding| [encoding.encode(text), encoding.encode(&format!("\u{feff}{text}"))]).collect()
}

#[test]
fn saved_and_pasted_keys_become_strict_pem() {
    for (label, body) in [("PRIVATE KEY", PRIVATE), ("PUBLIC KEY", PUBLIC)] {
        let key = strict(label, body);
        let texts = [
            key.replace('\n', "\r\n"),
            key.replace('\n', "\r"),
            key.replace('\n', " \n\n\t\u{a0} "),
            key.replace('\n', " "),
            key.replace('\n', "\n> "),
            key.replace('/', "/\u{200b}\n"),
            format!("{key:?}"),
            format!("$ cat key.pem\n{}$ ", key.trim_end()),
            format!("```\n{key}```\n\u{1a}"),
            format!("{{\\rtf1\\ansi{{\\fonttbl\\f0 Menlo;}}\n\\f0\\fs24 \\cf0 {}}}", key.replace('\n', "\\\n")),
            format!("{{\\rtf1{{\\*\\generator x}}\\pard {}}}\r\n\0", key.replace('\n', "\\par\r\n")),
            BASE64_STANDARD.encode(&key),
            body.to_owned(),
        ];

        let mut files: Vec<_> = texts.iter().flat_map(|text| encodings(text)).collect();
        files.push([b"# M\xfcller\n", key.as_bytes()].concat());
        files.push(BASE64_STANDARD.decode(body).expect("base64"));
        for file in files {
            assert_eq!(pem::normalize(&file), key, "{:?}", String::from_utf8_lossy(&file));
        }
    }
}

#[test]
fn concatenated_files_keep_every_block() {
    let blocks = [strict("PRIVATE KEY", PRIVATE), strict("PUBLIC KEY", PUBLIC)];
    let joined = format!("\u{feff}{}\u{feff}{}", blocks[0].trim_end(), blocks[1]);
    assert_eq!(pem::normalize(joined.as_bytes()), blocks.concat());
}

#[test]
fn disabled_or_cut_block_is_not_usable() {
    let key = strict("PUBLIC KEY", PUBLIC);
    for text in [format!("#{key}"), format!("# {}", key.replace('\n', "\n# ")), "text".into(), String::new()] {
        assert_eq!(pem::normalize(text.as_bytes()), "", "{text}");
    }
    assert!(!pem::normalize(&key.as_bytes()[..key.len() - 30]).contains(&PUBLIC[..8]));
}

#[test]
fn prose_about_a_header_is_skipped() {
    let key = strict("PUBLIC KEY", PUBLIC);
    for prose in [
        "Copy from -----BEGIN PUBLIC KEY----- on:",
        "-----BEGIN PUBLIC KEY----- starts a key",
        "-----BEGIN PUBLIC KEY----- to -----END PUBLIC KEY-----",
    ] {
        assert_eq!(pem::normalize(format!("{prose}\n{key}{prose}\n{key}").as_bytes()), key.repeat(2), "{prose}");
    }
}

#[test]
fn text_before_a_header_disables_the_block() {
    let key = strict("PUBLIC KEY", PUBLIC);
    let other = strict("PRIVATE KEY", PRIVATE);
    for prefix in ["REM ", "<!-- ", "x", "-"] {
        assert_eq!(pem::normalize(format!("{prefix}{other}").as_bytes()), "", "{prefix}");
    }
    for prefix in ["REM ", "<!-- ", "x", " ", "> ", "\"", "\\n"] {
        assert_eq!(pem::normalize(format!("{prefix}{other}{key}{prefix}{other}").as_bytes()), key, "{prefix}");
    }
}

#[test]
fn lines_have_their_offsets_in_every_encoding() {
    for file in encodings("ab\r\n\u{10a}c \rd\n\ne") {
        let lines = text::lines(&file);
        assert_eq!(lines.iter().map(|line| &*line.text).collect::<Vec<_>>(), ["ab", "\u{10a}c", "d", "", "e"]);
        assert!(lines.iter().all(|line| file[line.offset..].starts_with(&Encoding::detect(&file).encode(&line.text))));
    }
}

#[test]
fn other_data_is_not_text() {
    assert_eq!(text::decode(b"\xff\xfe\0\0a\0\0\0"), Err(NotText::Utf32));
    assert_eq!(text::decode(b"\0asm\x01\xff"), Err(NotText::Binary));
}
