//! The syntax of redis.conf: one directive a line, whose words may be quoted.
//!
//! Pure. Leaves out what the directives mean (`config`).

/// The mark that some editors put before a text in UTF-8.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// A file's text without its byte order mark.
pub(crate) fn without_mark(text: &[u8]) -> &[u8] {
    text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text)
}

/// A line without the spaces around it; `None`: it is empty or a comment.
pub(crate) fn content(line: &[u8]) -> Option<&[u8]> {
    let line = line.trim_ascii();
    (!line.is_empty() && line[0] != b'#').then_some(line)
}

/// Whether the text is TOML rather than in Redis' format; `None`: it has only comments, which both have.
///
/// The first line with content decides: in TOML it is `[section]` or `key = value`.
pub(crate) fn is_toml(text: &[u8]) -> Option<bool> {
    let first = without_mark(text).split(|byte| *byte == b'\n').find_map(content)?;
    // Copied from a web page, a line may have no-break spaces. TOML's error then points at them.
    let first = String::from_utf8_lossy(first).replace('\u{a0}', " ").into_bytes();
    let key = first.iter().position(|byte| byte.is_ascii_whitespace() || *byte == b'=');
    let (key, rest) = first.split_at(key.unwrap_or(first.len()));
    let is_assigned = match rest.trim_ascii_start() {
        // The value of a directive may begin with this sign: `requirepass =secret`.
        [b'=', next @ ..] => {
            rest[0] == b'=' || next.first().is_none_or(|byte| b" \t\"'".contains(byte))
        }
        _ => false,
    };
    Some(key.starts_with(b"[") || is_assigned)
}

/// The words of a line, without quotes and escapes; `None`: a quote is not closed, or a word follows it
/// directly.
pub(crate) fn words(line: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut words = Vec::new();
    let mut rest = line.trim_ascii_start();
    while !rest.is_empty() {
        let (word, after) = word(rest)?;
        words.push(word);
        rest = after.trim_ascii_start();
    }
    Some(words)
}

/// The first word, and what follows it.
fn word(mut rest: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let mut word = Vec::new();
    while let Some((byte, after)) = rest.split_first() {
        match byte {
            _ if byte.is_ascii_whitespace() => break,
            b'"' | b'\'' => {
                rest = quoted_part(*byte, after, &mut word)?;
                let ends = rest.first().is_none_or(u8::is_ascii_whitespace);
                return ends.then_some((word, rest));
            }
            _ => (word.push(*byte), rest = after).1,
        }
    }
    Some((word, rest))
}

/// Appends the text up to the closing quote, and returns what follows it.
fn quoted_part<'a>(quote: u8, mut rest: &'a [u8], word: &mut Vec<u8>) -> Option<&'a [u8]> {
    loop {
        rest = match (quote, rest) {
            (_, [byte, after @ ..]) if *byte == quote => return Some(after),
            (b'"', [b'\\', b'x', high, low, after @ ..])
                if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() =>
            {
                let digit = |byte: &u8| char::from(*byte).to_digit(16).unwrap_or_default() as u8;
                word.push(digit(high) << 4 | digit(low));
                after
            }
            (b'"', [b'\\', letter, after @ ..]) => {
                word.push(match letter {
                    b'n' => b'\n',
                    b'r' => b'\r',
                    b't' => b'\t',
                    b'b' => 8,
                    b'a' => 7,
                    other => *other,
                });
                after
            }
            (b'\'', [b'\\', b'\'', after @ ..]) => {
                word.push(b'\'');
                after
            }
            (_, [byte, after @ ..]) => {
                word.push(*byte);
                after
            }
            (_, []) => return None,
        };
    }
}

/// A value as a word that [`words`] reads back.
pub(crate) fn quoted(value: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"\"'\\".contains(&byte);
    if !value.is_empty() && value.bytes().all(is_plain) {
        return value.to_owned();
    }
    let mut text = String::from("\"");
    for character in value.chars() {
        match character {
            '"' | '\\' => text.extend(['\\', character]),
            '\n' => text.push_str("\\n"),
            '\r' => text.push_str("\\r"),
            '\t' => text.push_str("\\t"),
            control if control.is_ascii_control() => {
                text.push_str(&format!("\\x{:02x}", control as u32));
            }
            other => text.push(other),
        }
    }
    text + "\""
}

/// The directives on a command line such as `--port 6380 --save 60 1 --requirepass --x`.
///
/// The argument after a name is its value even if it begins with two minus signs, except after `--save`,
/// which older scripts pass without a value.
pub(crate) fn of_arguments(arguments: &[Vec<u8>]) -> Vec<Vec<Vec<u8>>> {
    let mut directives: Vec<Vec<Vec<u8>>> = Vec::new();
    let mut needs_value = false;
    for (index, argument) in arguments.iter().enumerate() {
        match argument.strip_prefix(b"--") {
            Some(name) if !needs_value => {
                // `"--port 6380"` as a single argument has its value already.
                let mut words = words(name).unwrap_or_else(|| vec![name.to_vec()]);
                let is_save = words.first().is_some_and(|name| name.eq_ignore_ascii_case(b"save"));
                let next = arguments.get(index + 1);
                let lacks_value = next.is_none_or(|next| next.starts_with(b"--"));
                needs_value = words.len() == 1;
                if needs_value && is_save && lacks_value {
                    words.push(Vec::new());
                    needs_value = false;
                }
                directives.push(words);
            }
            _ => {
                needs_value = false;
                match directives.last_mut() {
                    Some(words) => words.push(argument.clone()),
                    None => directives.push(vec![argument.clone()]),
                }
            }
        }
    }
    directives
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn read(line: &str) -> Option<Vec<String>> {
        let words = words(line.as_bytes())?;
        Some(words.into_iter().map(|word| String::from_utf8_lossy(&word).into_owned()).collect())
    }

    /// Read from Redis 7.0.15.
    #[test]
    fn words_are_quoted_and_escaped_as_in_redis() {
        let cases: [(&str, Option<&[&str]>); 10] = [
            ("port 6379", Some(&["port", "6379"])),
            ("\tport  6379\t", Some(&["port", "6379"])),
            (r#"save """#, Some(&["save", ""])),
            (r#"requirepass "a \"b\" \\ \x41\n""#, Some(&["requirepass", "a \"b\" \\ A\n"])),
            (r"requirepass 'a \'b\' \n'", Some(&["requirepass", r"a 'b' \n"])),
            (r#"requirepass a#b"#, Some(&["requirepass", "a#b"])),
            (r#"requirepass a"b c""#, Some(&["requirepass", "ab c"])),
            (r#"requirepass "a"b"#, None),
            (r#"requirepass "a"#, None),
            (r"requirepass 'a\", None),
        ];
        for (line, wanted) in cases {
            let wanted = wanted.map(|words| words.iter().map(|word| (*word).to_owned()).collect());
            assert_eq!(read(line), wanted, "{line}");
        }
    }

    #[test]
    fn the_first_line_with_content_tells_the_format() {
        for toml in [
            "listen = \"a\"",
            "# x\n\n[settings]\n",
            "\u{feff}listen=\"a\"",
            "\"listen\" = 1",
            "a.b = 1",
        ] {
            assert_eq!(is_toml(toml.as_bytes()), Some(true), "{toml}");
        }
        for redis in [
            "port 6379",
            "\u{feff}# x\r\nPORT\t1",
            "requirepass =a",
            "save \"\"",
            "foo",
            "user a ~[x]",
        ] {
            assert_eq!(is_toml(redis.as_bytes()), Some(false), "{redis}");
        }
        assert_eq!(is_toml(b"\n # only a comment\r\n"), None);
    }

    #[test]
    fn arguments_are_grouped_as_redis_server_does() {
        let grouped = |line: &str| -> String {
            let arguments: Vec<Vec<u8>> = line.split('_').map(|word| word.into()).collect();
            let directives = of_arguments(&arguments).into_iter();
            let text = |words: Vec<Vec<u8>>| String::from_utf8(words.join(&b'|')).unwrap();
            directives.map(text).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(grouped("--port_1_--bind_a_b"), "port|1 bind|a|b");
        assert_eq!(grouped("--requirepass_--x_--port_1"), "requirepass|--x port|1");
        assert_eq!(grouped("--port 1_--timeout_-1"), "port|1 timeout|-1");
        assert_eq!(grouped("--save_--port_1_--save"), "save| port|1 save|");
        assert_eq!(grouped("--save__--port_1"), "save| port|1");
        assert_eq!(grouped("x_--port"), "x port");
    }

    proptest! {
        #[test]
        fn a_quoted_value_reads_back(value in ".*") {
            let line = format!("x {}", quoted(&value));
            // A NUL would end the line in Redis too; no setting has one.
            prop_assert_eq!(read(&line), Some(vec!["x".to_owned(), value]));
        }

        #[test]
        fn no_line_panics(line in proptest::collection::vec(any::<u8>(), 0..60)) {
            let _ = (words(&line), is_toml(&line), of_arguments(&[line.clone(), line.clone()]));
        }
    }
}
