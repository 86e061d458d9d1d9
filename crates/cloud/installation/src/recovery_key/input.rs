//! Reads a recovery key from a file, a pipe or the terminal. Each input is read only once, because a
//! pipe cannot be read again.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{ErrorKind, Read as _, Write as _, stderr, stdin};
use std::os::fd::AsFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::termios::{self, LocalFlags, SetArg, Termios};
use zeroize::Zeroizing;

use crate::error::{Context as _, Exit, Result};
use crate::recovery_key::text::{self, KeyText};
use crate::recovery_key::{STANDARD_STREAM, id_in_memory};
use crate::service_user::with_operators_files;

/// Leads to the file from which a shell has redirected standard input, if it has.
const STANDARD_INPUT: &str = "/proc/self/fd/0";
const PASTE_BYTES_MAX: usize = 64 << 10;
/// A paste has ended once the terminal has been silent for this long after a PEM block.
const PASTE_PAUSE_MS: u16 = 200;

/// One key, share or signer that the operator has given.
pub(super) struct Input {
    pub(super) text: KeyText,
    /// A path that leads to the same disk as the input, if that is on a disk.
    pub(super) path: PathBuf,
    /// Whether this is the very file in memory that `init` or a rotation has written. Reading that
    /// file does not show that any copy would survive a reboot.
    pub(super) is_first_file: bool,
}

impl Input {
    /// Reads a file, or all the files that are concatenated on standard input for `-`.
    pub(super) fn read(path: &Path) -> Result<Vec<Self>> {
        if path != Path::new(STANDARD_STREAM) {
            return Ok(vec![Self::read_file(path)?]);
        }

        let name = Path::new("standard input");
        let file = standard_input()?;
        let content = casemate_keyfile::read_to_end(&file, name)?;
        if content.expose().trim_ascii().is_empty() {
            return Err(Exit::Configuration
                .because("standard input is empty: it must have the recovery key"));
        }

        let texts = KeyText::new(name, content.expose()).split().into_iter();
        Ok(texts.map(|text| Self::new(text, Path::new(STANDARD_INPUT), &file)).collect())
    }

    pub(super) fn read_file(path: &Path) -> Result<Self> {
        let file = with_operators_files(|| File::open(path).context(path.display()))?;
        let content = casemate_keyfile::read_to_end(&file, path)?;
        Ok(Self::new(KeyText::new(path, content.expose()), path, &file))
    }

    fn new(text: KeyText, path: &Path, file: &File) -> Self {
        let is_first_file = id_in_memory(file).is_some_and(|id| text.first_file() == Some(&id));
        Self { text, path: path.into(), is_first_file }
    }
}

/// Opens standard input without the standard library's buffer, which would keep a copy of the key.
fn standard_input() -> Result<File> {
    Ok(stdin().as_fd().try_clone_to_owned()?.into())
}

fn may_exist(path: &Path) -> bool {
    let denied = |error: std::io::Error| error.kind() == ErrorKind::PermissionDenied;
    with_operators_files(|| Ok(path.try_exists().unwrap_or_else(denied))).unwrap_or_default()
}

/// The terminal on standard input. It shows nothing that is typed while this value exists, so that
/// a pasted key stays off the screen and out of the scrollback.
pub(super) struct Terminal {
    file: File,
    settings: Termios,
}

impl Terminal {
    pub(super) fn open() -> Result<Self> {
        let file = standard_input()?;
        let settings = termios::tcgetattr(&file)?;

        let mut silent = settings.clone();
        silent.local_flags.remove(LocalFlags::ECHO);
        termios::tcsetattr(&file, SetArg::TCSANOW, &silent)?;
        Ok(Self { file, settings })
    }

    /// Asks for a pasted key or for a path. Returns `None` for an empty answer.
    pub(super) fn ask(&self, question: &str) -> Result<Option<Answer>> {
        write!(stderr(), "{question}: ")?;
        let mut typed = Zeroizing::new(Vec::with_capacity(PASTE_BYTES_MAX));
        self.read_line(&mut typed)?;

        // Only the name of an existing file is shown, because anything else may be part of a key.
        let line = Path::new(OsStr::from_bytes(typed.trim_ascii()));
        let is_empty = line.as_os_str().is_empty();
        if is_empty || may_exist(line) {
            writeln!(stderr(), "{}", line.display())?;
            return Ok((!is_empty).then(|| Answer::Path(line.into())));
        }

        // Whatever is left of a paste would become the next answer, or reach the shell's history.
        let has = |typed: &[u8], label| text::find(typed, label).is_some();
        let is_unfinished = |typed: &[u8]| has(typed, text::BEGIN) && !has(typed, text::END);
        while (is_unfinished(&typed) || self.has_more()?) && self.read_line(&mut typed)? {}
        writeln!(stderr(), "(pasted)")?;
        Ok(Some(Answer::Paste(typed)))
    }

    /// Appends one line. Returns false at the end of the input.
    fn read_line(&self, typed: &mut Vec<u8>) -> Result<bool> {
        let mut byte = [0];
        while byte != *b"\n" {
            if (&self.file).read(&mut byte)? == 0 {
                return Ok(false);
            }
            if typed.len() == PASTE_BYTES_MAX {
                return Err(
                    "the pasted text is longer than 64 KiB, so it is no recovery key".into()
                );
            }
            typed.extend(byte);
        }
        Ok(true)
    }

    fn has_more(&self) -> Result<bool> {
        Ok(poll(&mut [PollFd::new(self.file.as_fd(), PollFlags::POLLIN)], PASTE_PAUSE_MS)? > 0)
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // This fails only if the terminal has hung up.
        termios::tcsetattr(&self.file, SetArg::TCSANOW, &self.settings).unwrap_or_default();
    }
}

/// What the operator has entered at the prompt.
pub(super) enum Answer {
    Path(PathBuf),
    Paste(Zeroizing<Vec<u8>>),
}

/// Adds a paste to `inputs`. A labelled line without a PEM block is the rest of the previous paste, whose
/// last line arrives only when the operator presses Enter.
pub(super) fn add_paste(paste: &[u8], inputs: &mut Vec<Input>) -> Result<()> {
    let path = Path::new(STANDARD_INPUT);
    if !text::has_block(paste) {
        let labels = [text::SIGNER, text::ROTATIONS, text::FIRST_FILE];
        if labels.iter().all(|label| text::find(paste, label).is_none()) {
            return Err("that is no recovery key, and there is no such file".into());
        }
        if let Some(previous) = inputs.last_mut().filter(|it| it.path == path) {
            previous.text.append(paste);
            return Ok(());
        }
    }

    for text in KeyText::new(Path::new("the pasted key"), paste).split() {
        text.check()?;
        inputs.push(Input { text, path: path.into(), is_first_file: false });
    }
    Ok(())
}
