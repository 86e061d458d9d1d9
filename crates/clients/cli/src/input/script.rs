//! Reads a script from standard input line by line, so that a program can write it as it goes.

use std::io::{self, BufRead, Read as _};
use std::sync::OnceLock;

use zeroize::Zeroizing;

use crate::error::{Result, failed};

const LINE_BYTES_MAX: usize = 1 << 20;

/// The byte-order mark and the line feed of an encoding.
type Encoding = (&'static [u8], &'static [u8]);

const UTF_8: Encoding = (b"", b"\n");
const UTF_16: [Encoding; 2] = [(b"\xff\xfe", b"\n\0"), (b"\xfe\xff", b"\0\n")];

static ENCODING: OnceLock<Encoding> = OnceLock::new();

/// Whether a script has begun, whose next line then answers each prompt.
pub(crate) fn is_running() -> bool {
    ENCODING.get().is_some()
}

/// The next line without its line end, or `None` after the last.
pub(crate) fn next_line() -> Result<Option<Zeroizing<String>>> {
    let mut input = io::stdin().lock();
    let start = input.fill_buf()?;
    let detect = || UTF_16.into_iter().find(|(mark, _)| start.starts_with(mark)).unwrap_or(UTF_8);
    let encoding = *ENCODING.get_or_init(detect);
    read_line(&mut input, encoding)
}

fn read_line(input: &mut impl BufRead, encoding: Encoding) -> Result<Option<Zeroizing<String>>> {
    let (mark, line_feed) = encoding;
    let mut bytes = Zeroizing::new(Vec::with_capacity(4096));
    bytes.extend(mark);
    while !bytes.ends_with(line_feed)
        && input.take(line_feed.len() as u64).read_to_end(&mut bytes)? > 0
    {
        if bytes.len() > LINE_BYTES_MAX {
            return Err(failed("a line of the input is longer than 1 MiB"));
        }
    }
    let text = casemate_keyfile::decode_text(&bytes);
    let text = std::str::from_utf8(text.expose());
    let text = text.map_err(|_error| failed("the input is neither UTF-8 nor UTF-16"))?;
    let line = text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
    Ok((bytes.len() > mark.len()).then(|| line.to_owned().into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_read_in_every_encoding() {
        // U+0A0A and U+0100 contain the bytes of a line feed, also across their boundary.
        let text = "\u{feff}one\r\n\n\u{a0a}\u{100}\u{a0a}\nlast";
        let units = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect();
        for (bytes, encoding) in [
            (Vec::from(text), UTF_8),
            (units(u16::to_le_bytes), UTF_16[0]),
            (units(u16::to_be_bytes), UTF_16[1]),
        ] {
            let mut input = bytes.as_slice();
            let lines = std::iter::from_fn(|| read_line(&mut input, encoding).unwrap());
            let lines = Vec::from_iter(lines.map(|line| line.to_string()));
            assert_eq!(lines, ["one", "", "\u{a0a}\u{100}\u{a0a}", "last"]);
        }
        assert!(read_line(&mut &b"\xff\n"[..], UTF_8).is_err());
        assert!(read_line(&mut io::BufReader::new(io::repeat(b'a')), UTF_8).is_err());
    }
}
