"""A program at a pseudo-terminal."""

import fcntl
import os
import re
import select
import struct
import subprocess
import termios

from hsm import answers, wait_for

ESCAPES = re.compile(r"\x1b\[[0-9;?]*[a-zA-Z]|\r")


class Terminal:
    def __init__(self, arguments, env):
        self.master, self.slave = os.openpty()
        fcntl.ioctl(self.master, termios.TIOCSWINSZ, struct.pack("4H", 50, 500, 0, 0))
        self.received, self.position = b"", 0
        streams = dict.fromkeys(("stdin", "stdout", "stderr"), self.slave)
        self.process = subprocess.Popen(["setsid", "--ctty", *arguments], env=os.environ | {"TERM": "xterm"} | env, **streams)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()
        os.close(self.master)
        os.close(self.slave)

    def screen(self):
        while select.select([self.master], [], [], 0)[0]:
            self.received += os.read(self.master, 65536)
        return ESCAPES.sub("", self.received.decode(errors="replace"))

    def expect(self, pattern):
        """Waits for new output that matches, and returns all of it."""
        found = wait_for(lambda: re.compile(pattern).search(self.screen(), self.position), self.screen)
        start, self.position = self.position, found.end()
        return found.string[start : found.end()]

    def type(self, keys):
        os.write(self.master, keys.encode())

    def secret(self, prompt, text):
        self.expect(prompt)
        wait_for(lambda: not termios.tcgetattr(self.slave)[3] & termios.ECHO, self.screen)
        self.type(f"{text}\n")

    def answer(self):
        """The next JSON object, once the prompt is back."""
        text = self.expect(r"\n\}\n")
        self.prompt = self.expect(r" > ")
        return answers(text[text.index('{\n  "error_code"') :])[0]

    def command(self, line):
        self.type(f"{line}\r")
        return self.answer()
