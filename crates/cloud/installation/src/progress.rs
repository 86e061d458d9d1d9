//! One line on a terminal that shows what a long command is doing, and for how long it has run.
//! Nothing is written unless standard error is a terminal.

use std::io::{IsTerminal as _, Write as _, stderr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

const REDRAW_PAUSE: Duration = Duration::from_secs(1);
/// Steps are truncated to fit into 80 columns, because a line that wraps could not be erased.
const STEP_CHARACTERS_MAX: usize = 68;
const ERASE: &str = "\r\x1b[K";

struct Line {
    began: Instant,
    step: Option<String>,
}

impl Line {
    /// Leaves the cursor at the start of the line, so that a log message overwrites the progress.
    fn draw(&self) {
        if let Some(step) = &self.step {
            let seconds = self.began.elapsed().as_secs();
            write(&format!("{ERASE}[{seconds} s] {step:.STEP_CHARACTERS_MAX$}\r"));
        }
    }

    fn erase(&self) {
        if self.step.is_some() {
            write(ERASE);
        }
    }
}

fn write(text: &str) {
    stderr().write_all(text.as_bytes()).unwrap_or_default();
}

fn lock(line: &Mutex<Line>) -> MutexGuard<'_, Line> {
    line.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The progress line of a command. Dropping it erases the line.
pub struct Progress(Option<Arc<Mutex<Line>>>);

impl Progress {
    /// Starts the clock. The line appears with the first step.
    pub fn start() -> Self {
        if !stderr().is_terminal() || std::env::var_os("TERM").is_some_and(|it| it == "dumb") {
            return Self(None);
        }

        let line = Arc::new(Mutex::new(Line { began: Instant::now(), step: None }));
        let shared = Arc::downgrade(&line);
        std::thread::spawn(move || {
            while shared.upgrade().inspect(|line| lock(line).draw()).is_some() {
                std::thread::sleep(REDRAW_PAUSE);
            }
        });
        Self(Some(line))
    }

    /// Replaces the line's text.
    pub fn step(&self, text: &str) {
        let Some(line) = &self.0 else { return };

        // Control characters are replaced, because a step may include a name that another party
        // chose.
        let mut line = lock(line);
        let step = Some(text.replace(char::is_control, "?"));
        if line.step != step {
            line.step = step;
            line.draw();
        }
    }

    /// Begins a step that transfers data. Returns a callback that takes the bytes done and the
    /// total, and shows the percentage.
    pub fn bytes(&self, step: &str) -> impl Fn(u64, u64) {
        self.step(step);
        move |done, total| {
            self.step(&format!(
                "{step}: {}% of {} MB",
                done * 100 / total.max(1),
                total / 1_000_000
            ));
        }
    }

    /// Erases the progress line while `print` writes whole lines, and then draws it again below
    /// them.
    pub fn above<T>(&self, print: impl FnOnce() -> T) -> T {
        let line = self.0.as_deref().map(lock);
        line.iter().for_each(|line| line.erase());
        let result = print();
        line.iter().for_each(|line| line.draw());
        result
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Some(line) = &self.0 {
            let mut line = lock(line);
            line.erase();
            line.step = None;
        }
    }
}
