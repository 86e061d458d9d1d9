//! Reads a script from standard input line by line, so that a program can write it as it goes.

use std::io::{self, BufRead};
use std::sync::{Mutex, OnceLock, PoisonError};

use encoding_rs::{Decoder, DecoderResult, UTF_8};
use zeroize::Zeroizing;

use crate::error::{Result, failed};

const LINE_BYTES_MAX: usize = 1 << 20;

/// One decoder reads all lines, because only the first has the byte-order mark.
static DECODER: OnceLock<Mutex<Decoder>> = OnceLock::new();

/// Whether a script has begun, whose next line then answers each prompt.
pub(crate) fn is_running() -> bool {
    DECODER.get().is_some()
}

/// The next line without its line end, or `None` after the last.
pub(crate) fn next_line() -> Result<Option<Zeroizing<String>>> {
    let decoder = DECODER.get_or_init(|| Mutex::new(UTF_8.new_decoder()));
    read_line(&mut io::stdin().lock(), &mut decoder.lock().unwrap_or_else(PoisonError::into_inner))
}

/// Decodes one byte at a time, so that it never waits for the following line. A malformed line is
/// read to its end, so that the rest of a password cannot become the next command.
fn read_line(input: &mut impl BufRead, decoder: &mut Decoder) -> Result<Option<Zeroizing<String>>> {
    let mut line = Zeroizing::new(String::with_capacity(4096));
    let mut decoded = Zeroizing::new(" ".repeat(16));
    let mut is_malformed = false;

    for _ in 0..=LINE_BYTES_MAX {
        let byte = input.fill_buf()?.first().copied();
        let (result, read, written) = decoder.decode_to_str_without_replacement(
            byte.as_slice(),
            &mut decoded,
            byte.is_none(),
        );
        input.consume(read);
        line.push_str(&decoded[..written]);
        is_malformed |= result != DecoderResult::InputEmpty;

        if byte.is_none() {
            // A decoder that has seen the end must not be called again.
            *decoder = UTF_8.new_decoder();
        } else if !line.ends_with('\n') {
            continue;
        }

        // After either mistake, a comment would swallow the commands that follow it.
        let text = line.trim_end_matches(['\r', '\n']);
        if is_malformed || text.contains('\0') {
            return Err(failed("the input is neither UTF-8, nor UTF-16 with a byte-order mark"));
        }
        if text.contains('\r') {
            return Err(failed("a line of the input ends with CR alone: use LF or CRLF"));
        }
        return Ok((!line.is_empty()).then(|| text.to_owned().into()));
    }
    Err(failed("a line of the input is longer than 1 MiB"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns each line, or `None` in place of a line that is refused.
    fn lines(mut input: &[u8]) -> Vec<Option<String>> {
        let mut decoder = UTF_8.new_decoder();
        let lines = std::iter::from_fn(|| read_line(&mut input, &mut decoder).transpose());
        lines.map(|line| line.ok().map(|it| it.to_string())).collect()
    }

    #[test]
    fn lines_are_read_in_every_encoding() {
        // U+0A0A and U+0100 contain the bytes of a line feed, also across their boundary.
        let text = "\u{feff}one\r\n\n\u{a0a}\u{100}\u{a0a}\nlast";
        let units = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect();
        let expected = ["one", "", "\u{a0a}\u{100}\u{a0a}", "last"].map(|it| Some(it.to_owned()));

        for bytes in [Vec::from(text), units(u16::to_le_bytes), units(u16::to_be_bytes)] {
            assert_eq!(lines(&bytes), expected);
        }
    }

    #[test]
    fn a_malformed_line_is_refused_as_a_whole() {
        let inputs: [&[u8]; 4] =
            [b"\xff\na", b"\xef\na", b"s\xe4cret\na", b"\xff\xfe\0\xd8\n\0a\0"];
        for input in inputs {
            assert_eq!(lines(input), [None, Some("a".to_owned())], "{input:x?}");
        }
        assert_eq!(lines(b"a\xc3"), [None]);
    }

    #[test]
    fn a_comment_cannot_hide_the_rest_of_a_script() {
        for input in ["# comment\rkey list\r", "#\0\r\0k\0", "#\0 \0c\0"] {
            assert_eq!(lines(input.as_bytes()), [None], "{input:?}");
        }
    }

    #[test]
    fn an_endless_line_is_refused() {
        let mut input = io::BufReader::new(io::repeat(b'a'));
        assert!(read_line(&mut input, &mut UTF_8.new_decoder()).is_err());
    }
}
